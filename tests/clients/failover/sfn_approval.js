// Runs one step of an approval with AWS's SDK for JavaScript, and prints its result as JSON. Usage: STEP [ARGUMENT...]
'use strict'

const assert = require('node:assert/strict')
const sfn = require('@aws-sdk/client-sfn')
const { SQS } = require('@aws-sdk/client-sqs')

const workflows = new sfn.SFN({ maxAttempts: 10 })
const machineWith = (state) => JSON.stringify({ StartAt: 'Only', States: { Only: { ...state, End: true } } })

const steps = {
  /** Starts an execution that waits for its token, and returns both. */
  async start(roleArn) {
    const sqs = new SQS()
    const { QueueUrl } = await sqs.createQueue({ QueueName: 'approvals' })
    const definition = machineWith({
      Type: 'Task',
      Resource: 'arn:aws:states:::sqs:sendMessage.waitForTaskToken',
      Parameters: { QueueUrl, 'MessageBody.$': '$$.Task.Token' },
    })
    const { stateMachineArn } = await workflows.createStateMachine({ name: 'approval', definition, roleArn })
    const { executionArn } = await workflows.startExecution({ stateMachineArn, name: 'order' })
    const { Messages } = await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })
    return [executionArn, Messages[0].Body]
  },

  async describe(executionArn) {
    const { status, output, startDate } = await workflows.describeExecution({ executionArn })
    assert.ok(startDate instanceof Date)
    return { status, output }
  },

  /** Approves, checks that the token works only once, and returns the types of the history's events. */
  async approve(executionArn, taskToken) {
    await workflows.sendTaskSuccess({ taskToken, output: '"approved"' })
    await assert.rejects(workflows.sendTaskFailure({ taskToken }), sfn.TaskTimedOut)
    const types = []
    for await (const page of sfn.paginateGetExecutionHistory({ client: workflows, pageSize: 3 }, { executionArn })) {
      types.push(...page.events.map(({ type }) => type))
    }
    return types
  },

  /** Runs an Express machine with the option that docs/services/workflows.md recommends, and returns its output. */
  async express(roleArn) {
    const settings = { name: 'express', type: 'EXPRESS', definition: machineWith({ Type: 'Pass', Result: 7 }), roleArn }
    const { stateMachineArn } = await workflows.createStateMachine(settings)
    return (await new sfn.SFN({ disableHostPrefix: true }).startSyncExecution({ stateMachineArn })).output
  },
}

const [step, ...options] = process.argv.slice(2)
steps[step](...options).then((result) => console.log(JSON.stringify(result)))
