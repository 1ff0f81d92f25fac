// The JavaScript half of round_trips.py. Arguments: the registry's URL, and `write` or `read`. Standard input has the requests.

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { createFileRegistry, createMutableRegistry, fromBinary, fromJson, toJson } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const [url, action] = process.argv.slice(2);

/** @param {{topic: string, kind: string, value: any, normalizes: boolean, stem: string, message: string, data?: string}} request */
async function serve({ topic, kind, value, normalizes, stem, message, data }) {
  const client = new confluent.SchemaRegistryClient({ baseURLs: [url] });
  const files = stem && createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(`${stem}.set`)));
  const type = files && files.getMessage(`shop.${message}`);
  if (action === "read") {
    const read = await new confluent[`${kind}Deserializer`](client, confluent.SerdeType.VALUE, {}).deserialize(topic, Buffer.from(data, "hex"));
    assert.equal(read.$typeName, type?.typeName);
    return type ? toJson(type, read) : read;
  }
  const options = type ? { autoRegisterSchemas: true, registry: createMutableRegistry(files) } : { useLatestVersion: true };
  const serializer = new confluent[`${kind}Serializer`](client, confluent.SerdeType.VALUE, { ...options, normalizeSchemas: normalizes });
  return (await serializer.serialize(topic, type ? fromJson(type, value) : value)).toString("hex");
}

async function main() {
  const results = [];
  for (const request of JSON.parse(readFileSync(0, "utf8"))) results.push(await serve(request));
  console.log(JSON.stringify(results));
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
