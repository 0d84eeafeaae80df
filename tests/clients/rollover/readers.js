// Reads the stream whose ARN is the argument with both JavaScript readers. Prints a line when it has listed the shards,
// and at the end the sort keys that each reader got.
'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { DynamoDBStreams } = require('@aws-sdk/client-dynamodb-streams')
const readable = require('dynamodb-streams-readable')

const client = new DynamoDBStreams({})
const StreamArn = process.argv[2]
const keys = (records) => records.map((record) => record.dynamodb.Keys.step.S)
const shards = async () => (await client.describeStream({ StreamArn })).StreamDescription.Shards

/** Follows a shard and its child until it has a record of the child. */
const readWithSdk = async ({ ShardId, ParentShardId }) => {
  let { ShardIterator } = await client.getShardIterator({ StreamArn, ShardId, ShardIteratorType: 'TRIM_HORIZON' })
  const seen = []
  while (ShardIterator) {
    const page = await client.getRecords({ ShardIterator })
    seen.push(...keys(page.Records))
    if (ParentShardId && seen.length > 0) return seen
    ShardIterator = page.NextShardIterator
    await sleep(500)
  }
  const child = (await shards()).find((shard) => shard.ParentShardId === ShardId)
  return [...seen, ...(await readWithSdk(child))]
}

/** Reads until the library ends its stream. */
const readWithLibrary = async ({ ShardId }) => {
  const pages = await readable(client, StreamArn, { shardId: ShardId }).toArray()
  return keys(pages.flat())
}

const main = async () => {
  const initial = await shards()
  console.log('listed')
  // Only one shard gets records, so the readers of the others never return.
  const [sdk, library] = await Promise.all(
    [readWithSdk, readWithLibrary].map((read) => Promise.race(initial.map((shard) => read(shard))))
  )
  process.stdout.write(JSON.stringify({ sdk, library }), () => process.exit())
}

main()
