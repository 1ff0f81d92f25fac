// Confluent's JavaScript serializers against the registry whose URL is the argument.

const assert = require("node:assert/strict");
const { create, createFileRegistry } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const VALUE = { name: "first order", total: { cents: 5 } };
const { SerdeType } = confluent;

/** A new client, so that nothing is served from its cache. */
const client = () => new confluent.SchemaRegistryClient({ baseURLs: [process.argv[2]] });

/**
 * @param {string} topic
 * @param {string} kind the prefix of the serializer's and deserializer's class names
 * @param {object} value
 * @param {object} options
 */
async function check(topic, kind, value, options) {
  for (const more of [{}, { schemaIdSerializer: confluent.HeaderSchemaIdSerializer }]) {
    const headers = {};
    const bytes = await new confluent[`${kind}Serializer`](client(), SerdeType.VALUE, { ...options, ...more }).serialize(topic, value, headers);
    assert.equal("__value_schema_id" in headers, "schemaIdSerializer" in more);
    const read = await new confluent[`${kind}Deserializer`](client(), SerdeType.VALUE, {}).deserialize(topic, bytes, headers);
    assert.deepEqual([read.name, read.total.cents], [VALUE.name, VALUE.total.cents]);
  }
  assert.deepEqual(await client().getAllVersions(`${topic}-value`), [1]);
  assert.equal((await client().getLatestSchemaMetadata(`${topic}-value`)).references.length, 1);
  console.log(`  ${topic}`);
}

/**
 * @param {string} topic
 * @param {string} schemaType
 * @param {string} name
 * @param {object} referenced
 * @param {object} schema
 */
async function register(topic, schemaType, name, referenced, schema) {
  await client().register(`money-${topic}`, { schemaType, schema: JSON.stringify(referenced) });
  const references = [{ name, subject: `money-${topic}`, version: 1 }];
  await client().register(`${topic}-value`, { schemaType, schema: JSON.stringify(schema), references });
}

async function main() {
  const fields = [
    { name: "name", type: "string" },
    { name: "total", type: "Money" },
  ];
  const money = { type: "record", name: "Money", fields: [{ name: "cents", type: "int" }] };
  await register("avro", "AVRO", "Money", money, { type: "record", name: "Order", fields });
  await check("avro", "Avro", VALUE, { useLatestVersion: true });

  const order = { type: "object", properties: { name: { type: "string" }, total: { $ref: "money.json" } } };
  await register("json", "JSON", "money.json", { type: "object", properties: { cents: { type: "integer" } } }, order);
  await check("json", "Json", VALUE, { useLatestVersion: true, validate: true });

  // The types are those of descriptor.proto: 5 is int32, 9 string and 11 a message.
  const field = (name, number, type, typeName) => ({ name, jsonName: name, number, label: 1, type, typeName });
  const orderType = { name: "Order", field: [field("name", 1, 9), field("total", 2, 11, ".shop.Money")] };
  const file = [
    { name: "money.proto", package: "shop", syntax: "proto3", messageType: [{ name: "Money", field: [field("cents", 1, 5)] }] },
    { name: "order.proto", package: "shop", syntax: "proto3", dependency: ["money.proto"], messageType: [{ name: "Unused" }, orderType] },
  ];
  const files = createFileRegistry(create(FileDescriptorSetSchema, { file }));
  const registry = require("@bufbuild/protobuf").createMutableRegistry(files);
  await check("protobuf", "Protobuf", create(files.getMessage("shop.Order"), VALUE), { autoRegisterSchemas: true, registry });
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
