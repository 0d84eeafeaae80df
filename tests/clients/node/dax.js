// Tests shared by AWS's DAX clients for both SDK versions, whose methods have the same names. DAX and HTTP must return
// the same results.
'use strict'

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const dynamodb = require('@aws-sdk/client-dynamodb')
const { collect, eventually, tableName } = require('./stator')

const TableName = tableName('orders')
const keyOf = (customer, number) => ({ customer, number })

/** The cluster discovery endpoint. */
exports.endpoint = `dax://${process.env.STATOR_ACCELERATOR}`

/** Makes responses comparable by removing HTTP metadata and the undefined members that SDK v3 adds. */
const comparable = (reply) => {
  const { $metadata, ...rest } = reply
  return JSON.parse(JSON.stringify(rest, (_, value) => (value instanceof Set ? [...value] : value)))
}

async function* pages(ask, request) {
  let reply
  do {
    reply = await ask({ ...request, ExclusiveStartKey: reply?.LastEvaluatedKey })
    yield comparable(reply)
  } while (reply.LastEvaluatedKey)
}

/**
 * `dax` and `http` are low-level clients that take typed attribute values. `documents` holds the two matching document
 * clients, and `set` creates a set value for them.
 */
exports.works = ({ dax, http, documents, set, close }) => {
  const both = async (operation, request) => {
    const [byDax, byHttp] = await Promise.all(
      documents.map(async (client) => comparable(await client[operation]({ TableName, ...request })))
    )
    assert.deepEqual(byDax, byHttp)
    return byDax
  }
  const items = Array.from({ length: 40 }, (_, number) => ({
    ...keyOf(`customer ${number % 2}`, number),
    state: number % 3 ? 'sent' : 'open',
    [`only ${number % 10}`]: { goods: [number, { deep: 'x' }], tags: set(['a', `b${number % 4}`]) }
  }))

  before(async () => {
    const tables = new dynamodb.DynamoDBClient({})
    await tables.send(
      new dynamodb.CreateTableCommand({
        TableName,
        KeySchema: [
          { AttributeName: 'customer', KeyType: 'HASH' },
          { AttributeName: 'number', KeyType: 'RANGE' }
        ],
        AttributeDefinitions: [
          { AttributeName: 'customer', AttributeType: 'S' },
          { AttributeName: 'number', AttributeType: 'N' },
          { AttributeName: 'state', AttributeType: 'S' }
        ],
        GlobalSecondaryIndexes: [
          {
            IndexName: 'by-state',
            KeySchema: [
              { AttributeName: 'state', KeyType: 'HASH' },
              { AttributeName: 'number', KeyType: 'RANGE' }
            ],
            Projection: { ProjectionType: 'ALL' }
          }
        ],
        BillingMode: 'PAY_PER_REQUEST'
      })
    )
    await dynamodb.waitUntilTableExists({ client: tables, maxWaitTime: 20, minDelay: 1, maxDelay: 1 }, { TableName })
    for (const [at, client] of [
      [0, documents[0]],
      [20, documents[1]]
    ]) {
      const RequestItems = { [TableName]: items.slice(at, at + 20).map((Item) => ({ PutRequest: { Item } })) }
      assert.deepEqual((await client.batchWrite({ RequestItems })).UnprocessedItems, {})
    }
  })

  after(close)

  test('queries and scans are paginated', async () => {
    const ofCustomer = {
      KeyConditionExpression: 'customer = :c',
      ExpressionAttributeValues: { ':c': 'customer 1' },
      ConsistentRead: true
    }
    const names = { '#o': 'only 3' }
    const requests = [
      ['query', { ...ofCustomer, Limit: 7, ReturnConsumedCapacity: 'TOTAL' }],
      [
        'query',
        {
          ConsistentRead: true,
          KeyConditionExpression: 'customer = :c AND #n BETWEEN :low AND :high',
          ExpressionAttributeNames: { '#n': 'number' },
          ExpressionAttributeValues: { ':c': 'customer 1', ':low': 9.5, ':high': 30 }
        }
      ],
      [
        'query',
        {
          ...ofCustomer,
          Limit: 9,
          ScanIndexForward: false,
          FilterExpression: 'attribute_exists(#o.goods[1].deep)',
          ExpressionAttributeNames: names
        }
      ],
      [
        'query',
        {
          ...ofCustomer,
          ProjectionExpression: '#o.goods[1].deep, #o.tags, #s',
          ExpressionAttributeNames: { ...names, '#s': 'state' }
        }
      ],
      ['query', { ...ofCustomer, Limit: 9, Select: 'COUNT' }],
      ['query', { ...ofCustomer, ExpressionAttributeValues: { ':c': 'nobody' } }],
      ['scan', { ConsistentRead: true, Segment: 0, TotalSegments: 2, Limit: 6 }],
      ['scan', { ConsistentRead: true, Segment: 1, TotalSegments: 2, Limit: 6 }]
    ]
    for (const [operation, request] of requests) {
      const [byDax, byHttp] = await Promise.all(
        documents.map((client) => collect(pages((more) => client[operation](more), { TableName, ...request })))
      )
      assert.deepEqual(byDax, byHttp)
    }
  })

  test('index reads are paginated', async () => {
    const open = {
      TableName,
      IndexName: 'by-state',
      KeyConditionExpression: '#s = :open AND #n > :low',
      ExpressionAttributeNames: { '#s': 'state', '#n': 'number' },
      ExpressionAttributeValues: { ':open': 'open', ':low': 0 },
      Limit: 4
    }
    const found = await eventually(
      async () => (await collect(pages((more) => documents[0].query(more), open))).flatMap((page) => page.Items),
      (found) => found.length === 13
    )
    assert.deepEqual(
      found.map((item) => item.number),
      items.map((item) => item.number).filter((number) => number && number % 3 === 0)
    )
  })

  test('items are read with and without projections', async () => {
    const Key = keyOf('customer 1', 3)
    const ExpressionAttributeNames = { '#o': 'only 3' }
    await both('get', { Key, ConsistentRead: true, ReturnConsumedCapacity: 'INDEXES' })
    const part = await both('get', {
      Key,
      ConsistentRead: true,
      ProjectionExpression: '#o.goods[1], #o.nothing',
      ExpressionAttributeNames
    })
    assert.deepEqual(part.Item, { 'only 3': { goods: [{ deep: 'x' }] } })
    await both('get', { Key, ConsistentRead: true, ProjectionExpression: 'nothing' })
    assert.equal((await both('get', { Key: keyOf('customer 1', -1), ConsistentRead: true })).Item, undefined)
    const Keys = [1, 3, 5, -1].map((number) => keyOf('customer 1', number))
    const byNumber = (one, other) => one.number - other.number
    for (const more of [
      {},
      {
        ProjectionExpression: '#o.goods[0], #n',
        ExpressionAttributeNames: { ...ExpressionAttributeNames, '#n': 'number' }
      }
    ]) {
      const request = { RequestItems: { [TableName]: { Keys, ConsistentRead: true, ...more } } }
      const [byDax, byHttp] = await Promise.all(
        documents.map(async (client) => comparable(await client.batchGet(request)).Responses[TableName])
      )
      assert.deepEqual(byDax.sort(byNumber), byHttp.sort(byNumber))
      assert.equal(byDax.length, 3)
    }
  })

  test('updates return the requested values', async () => {
    const Item = { ...keyOf('updates', 1), amount: 5, goods: [{ count: 1 }, { count: 2 }], tags: set(['a', 'b']) }
    for (const ReturnValues of ['NONE', 'ALL_OLD', 'UPDATED_OLD', 'ALL_NEW', 'UPDATED_NEW']) {
      const replies = []
      for (const client of documents) {
        await client.put({ TableName, Item })
        replies.push(
          comparable(
            await client.update({
              TableName,
              Key: keyOf('updates', 1),
              UpdateExpression:
                'SET goods[1].#c = goods[1].#c + :one, made = if_not_exists(made, :one) ADD amount :one DELETE tags :a REMOVE goods[0]',
              ConditionExpression: 'amount = :five AND contains(tags, :b)',
              ExpressionAttributeNames: { '#c': 'count' },
              ExpressionAttributeValues: { ':one': 1, ':five': 5, ':a': set(['a']), ':b': 'b' },
              ReturnValues
            })
          )
        )
      }
      assert.deepEqual(replies[0], replies[1], ReturnValues)
    }
    const deleted = await documents[0].delete({ TableName, Key: keyOf('updates', 1), ReturnValues: 'ALL_OLD' })
    assert.equal(deleted.Attributes.amount, 6)
    await documents[0].put({ TableName, Item })
    assert.equal(
      (await documents[0].put({ TableName, Item: keyOf('updates', 1), ReturnValues: 'ALL_OLD' })).Attributes.amount,
      5
    )
  })

  test('values round-trip, and different representations of a number are equal', async () => {
    const spellings = {
      '7.0': '7',
      '1E1': '10',
      100: '1E2',
      '-0.5': '-0.50',
      [`${2n ** 64n}`]: `${2n ** 64n}.0`,
      ['9'.repeat(38)]: '9'.repeat(38),
      '1E100': '10E99',
      '1E-130': '0.1E-129'
    }
    const values = {
      text: { S: 'Zoë 🚲' },
      empty: { S: '' },
      yes: { BOOL: true },
      nothing: { NULL: true },
      strings: { SS: ['a', 'b'] },
      list: { L: [{ L: [] }, { M: {} }, { M: { deep: { SS: ['a'] } } }] }
    }
    for (const [written, asked] of Object.entries(spellings)) {
      for (const [writer, reader] of [
        [dax, dax],
        [dax, http],
        [http, dax]
      ]) {
        await writer.putItem({
          TableName,
          Item: { customer: { S: 'spellings' }, number: { N: written }, n: { N: written }, ...values }
        })
        const { Item } = await reader.getItem({
          TableName,
          Key: { customer: { S: 'spellings' }, number: { N: asked } },
          ConsistentRead: true
        })
        assert.ok(Item, `${written} is not found as ${asked}`)
        const { customer, number, n, ...rest } = Item
        assert.deepEqual([Number(number.N), Number(n.N)], [Number(written), Number(written)])
        assert.deepEqual(rest, values)
      }
    }
    const bytes = {
      customer: { S: 'bytes' },
      number: { N: '1' },
      one: { B: Buffer.of(0, 255) },
      set: { BS: [Buffer.of(1), Buffer.of(2)] }
    }
    await dax.putItem({ TableName, Item: bytes })
    for (const client of [dax, http]) {
      const { Item } = await client.getItem({
        TableName,
        Key: { customer: bytes.customer, number: bytes.number },
        ConsistentRead: true
      })
      assert.deepEqual(
        [Item.one.B, ...Item.set.BS].map((each) => [...each]),
        [[0, 255], [1], [2]]
      )
    }
  })

  test('transactions are atomic', async () => {
    const key = (number) => ({ TableName, Key: keyOf('transactions', number) })
    const exists = { ConditionExpression: 'attribute_exists(customer)' }
    const add = { ...key(1), UpdateExpression: 'ADD n :one', ExpressionAttributeValues: { ':one': 1 } }
    await documents[0].transactWrite({
      TransactItems: [1, 2, 3].map((number) => ({
        Put: { TableName, Item: { ...keyOf('transactions', number), n: 1 } }
      }))
    })
    await documents[0].transactWrite({
      TransactItems: [
        { Update: { ...add, ...exists } },
        { Delete: key(2) },
        { ConditionCheck: { ...key(3), ...exists } }
      ]
    })
    const TransactItems = [{ Get: key(1) }, { Get: key(2) }, { Get: { ...key(3), ProjectionExpression: 'n, nothing' } }]
    const [byDax, byHttp] = await Promise.all(
      documents.map(async (client) => comparable(await client.transactGet({ TransactItems })))
    )
    assert.deepEqual(byDax, byHttp)
    assert.deepEqual(
      byDax.Responses.map(({ Item }) => Item?.n),
      [2, undefined, 1]
    )
    const late = {
      ...key(3),
      ConditionExpression: 'n > :one',
      ExpressionAttributeValues: { ':one': 1 },
      ReturnValuesOnConditionCheckFailure: 'ALL_OLD'
    }
    await assert.rejects(
      documents[0].transactWrite({ TransactItems: [{ Update: add }, { Delete: late }] }),
      (error) => {
        assert.equal(error.code, 'TransactionCanceledException')
        assert.match(error.message, /\[None, ConditionalCheckFailed\]/)
        return true
      }
    )
    assert.equal((await both('get', { Key: keyOf('transactions', 1), ConsistentRead: true })).Item.n, 2)
  })

  test('errors include their reason', async () => {
    const Item = items[3]
    await assert.rejects(
      documents[0].put({ TableName, Item, ConditionExpression: 'attribute_not_exists(customer)' }),
      (error) => {
        assert.deepEqual([error.code, error.statusCode], ['ConditionalCheckFailedException', 400])
        assert.match(error.message, /The conditional request failed/)
        return true
      }
    )
    await assert.rejects(documents[0].get({ TableName: 'not-there', Key: { a: 1 } }), {
      code: 'ResourceNotFoundException'
    })
    await assert.rejects(documents[0].put({ TableName, Item: { ...keyOf('a', 1), state: 1 } }), {
      code: 'ValidationException'
    })
  })
}
