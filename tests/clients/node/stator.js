// Helpers shared by the scripts in this directory. Stator's endpoint and the credentials come from the AWS SDK's
// standard environment variables.
'use strict'

const assert = require('node:assert/strict')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')

const SECONDS_MAX = 20

/** Returns a table name that no other script uses. */
exports.tableName = (suffix) => `${path.basename(require.main.filename, '.js')}-${suffix}`

/** Polls until the result satisfies `isSo`, and returns it. For indexes and other eventually consistent reads. */
exports.eventually = async (ask, isSo) => {
  const end = Date.now() + SECONDS_MAX * 1000
  for (;;) {
    const answer = await ask()
    if (isSo(answer)) return answer
    assert.ok(Date.now() < end, `still after ${SECONDS_MAX} s: ${JSON.stringify(answer)}`)
    await sleep(20)
  }
}

/** Collects all values of an asynchronous iterator. */
exports.collect = async (iterator) => {
  const all = []
  for await (const one of iterator) all.push(one)
  return all
}
