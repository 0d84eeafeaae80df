// The JavaScript version of counting.py. The argument names the DAX client module.
'use strict'

const { setTimeout: sleep } = require('node:timers/promises')

const SECONDS_MAX = 4
const client = require(process.argv[2])
const dax = new (client.Dax ?? client)({ endpoints: process.env.ENDPOINTS.split(',') })
const request = {
  TableName: process.env.TABLE,
  Key: { id: { S: process.env.COUNTER } },
  UpdateExpression: 'ADD n :one',
  ExpressionAttributeValues: { ':one': { N: '1' } }
}
const calls = []
let ended = false

/** Both clients hang forever when they reuse a connection that died while idle. */
const late = async () => {
  await sleep(SECONDS_MAX * 1000)
  throw new Error(`no answer in ${SECONDS_MAX} s`)
}

const count = async () => {
  while (!ended) {
    const call = { began: Date.now() / 1000, error: null }
    try {
      const sent = dax.updateItem(request)
      // An SDK v2 request is sent only when promise() is called.
      await Promise.race([sent.promise?.() ?? sent, late()])
    } catch (error) {
      call.error = String(error)
      await sleep(20)
    }
    calls.push({ ...call, ended: Date.now() / 1000 })
  }
}

// A dying node resets its idle connections, and the SDK v2 client would let that error crash the process.
process.on('uncaughtException', (error) => {
  const now = Date.now() / 1000
  calls.push({ began: now, ended: now, error: String(error) })
})
process.stdin.resume().on('end', () => {
  ended = true
})
Promise.all([count(), count(), count(), count()]).then(() =>
  process.stdout.write(JSON.stringify(calls), () => process.exit())
)
