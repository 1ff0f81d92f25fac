"""Sends the same data through converters and transforms, whose output must be the same on Java Connect and on Milena's."""
import json

from rig.servers import SINK, SOURCE, Rest, Site, until

JSON = "org.apache.kafka.connect.json.JsonConverter"
SOURCE_STEPS: list[tuple[str, dict[str, str]]] = [
    ("HoistField$Value", {"field": "at"}),
    ("TimestampConverter$Value", {"field": "at", "target.type": "Timestamp", "format": "dd MMM yyyy HH:mm:ss.SSS Z"}),
    ("InsertField$Value", {"topic.field": "topic!", "partition.field": "partition", "static.field": "n", "static.value": "12"}),
    ("Cast$Value", {"spec": "n:float32"}),
    ("SetSchemaMetadata$Value", {"schema.name": "Event", "schema.version": "2"}),
    ("ValueToKey", {"fields": "topic,at"}),
    ("HeaderFrom$Value", {"fields": "n,at", "headers": "n,at", "operation": "copy"}),
    ("ReplaceField$Value", {"renames": "n:number"}),
    ("HoistField$Value", {"field": "event"}),
]
SINK_STEPS: list[tuple[str, dict[str, str]]] = [
    ("Flatten$Value", {"delimiter": "_"}),
    ("TimestampConverter$Value", {"field": "event_at", "target.type": "string", "format": "EEE, d MMMM yy 'at' h:mm a XXX"}),
    ("MaskField$Value", {"fields": "event_topic", "replacement": "***"}),
    ("Cast$Value", {"spec": "event_number:int8"}),
    ("InsertField$Value", {"offset.field": "offset"}),
]


def transforms(steps: list[tuple[str, dict[str, str]]]) -> dict[str, str]:
    options = {"transforms": ",".join(f"t{index}" for index in range(len(steps))), "key.converter": JSON, "value.converter": JSON}
    for index, (name, own) in enumerate(steps):
        own = own | {"type": f"org.apache.kafka.connect.transforms.{name}"}
        options |= {f"transforms.t{index}.{option}": value for option, value in own.items()}
    return options


def convert(site: Site, rest: Rest, bootstrap: str) -> list[str]:
    """Returns the headers, keys and values in the topic, and the lines of the sink."""
    source, sink = site.directory / "events.in", site.directory / "events.out"
    # Not midnight or the first day of 1970: in a header, Java writes those timestamps as only a date or a time.
    source.write_text("29 Feb 2024 23:59:58.007 +0100\n02 Jan 1970 00:00:00.001 +0000\n")
    sink.write_text("")
    connectors = {
        "to-events": {"connector.class": SOURCE, "file": str(source), "topic": "events"} | transforms(SOURCE_STEPS),
        "from-events": {"connector.class": SINK, "file": str(sink), "topics": "events"} | transforms(SINK_STEPS),
    }
    for name, config in connectors.items():
        code, answer = rest.call("PUT", f"/connectors/{name}/config", config)
        assert code == 201, json.dumps(answer)
        rest.wait_for_states(name, "RUNNING", "RUNNING")
    until("the sink's lines", lambda: sink.read_text().count("\n") == 2)
    shown = "--formatter-property print.key=true --formatter-property print.headers=true"
    return site.tool(bootstrap, f"consume --topic events --from-beginning --max-messages 2 {shown}") + sink.read_text().splitlines()
