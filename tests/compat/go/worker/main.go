// A franz-go worker with default options, for tests/system/cluster/scenarios/work_queues.py: worker BOOTSTRAP QUEUE.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func run(record *kgo.Record) {
	var name string
	var seconds float64
	if _, err := fmt.Sscan(string(record.Value), &name, &seconds); err != nil {
		log.Fatal(err)
	}
	fmt.Println("start", name)
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	if name == "poison" {
		os.Exit(1)
	}
	fmt.Println("done", name)
	record.Ack(kgo.AckAccept)
}

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ShareGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[2]))
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(run)
	}
}
