// The franz-go consumers of tests/system/cluster/scenarios/live_seeks.py, which describes their input and output: seeker BOOTSTRAP.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func handle(client *kgo.Client, group string, commits bool, records []*kgo.Record) {
	for _, record := range records {
		if string(record.Value) == "poison" {
			fmt.Println(group, "failed", record.Partition, record.Offset)
			client.SetOffsets(map[string]map[int32]kgo.EpochOffset{group: {record.Partition: {Epoch: -1, Offset: record.Offset}}})
			time.Sleep(300 * time.Millisecond)
			return
		}
		fmt.Println(group, "done", record.Partition, record.Offset)
		seconds, _ := strconv.Atoi(string(record.Value))
		time.Sleep(time.Duration(seconds) * time.Second)
		if commits {
			if err := client.CommitRecords(context.Background(), record); err != nil {
				fmt.Println(group, "error", err)
			}
		}
	}
}

func run(group, mode, name string) {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(group)}
	switch mode {
	case "manual":
		options = append(options, kgo.DisableAutoCommit())
	case "static":
		options = append(options, kgo.InstanceID(name))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println(group, "error", err) })
		fetches.EachPartition(func(fetched kgo.FetchTopicPartition) { handle(client, group, mode == "manual", fetched.Records) })
	}
}

func main() {
	for {
		var client, mode, name string
		if _, err := fmt.Scan(&client, &mode, &name); err != nil {
			return
		}
		go run(client+"."+mode, mode, name)
	}
}
