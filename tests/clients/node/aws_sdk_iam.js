// The AWS SDK for JavaScript v3 with IAM and STS, whose responses are XML.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { DynamoDB } = require('@aws-sdk/client-dynamodb')
const { IAM, IAMClient, NoSuchEntityException, paginateListUsers } = require('@aws-sdk/client-iam')
const { STS } = require('@aws-sdk/client-sts')
const { collect } = require('./stator')

// All requests go to one node, which sees its own changes at once.
const endpoint = process.env.AWS_ENDPOINT_URL_DYNAMODB
const iam = new IAM({ endpoint })

const policy = (statement) => JSON.stringify({ Version: '2012-10-17', Statement: [{ Effect: 'Allow', ...statement }] })

test('empty lists are arrays, and errors have their class', async () => {
  const user = { UserName: 'js-empty' }
  await iam.createUser(user)
  assert.deepEqual((await iam.listAccessKeys(user)).AccessKeyMetadata, [])
  assert.deepEqual((await iam.listUserPolicies(user)).PolicyNames, [])
  assert.deepEqual((await iam.listAttachedUserPolicies(user)).AttachedPolicies, [])
  assert.deepEqual((await iam.listGroupsForUser(user)).Groups, [])
  assert.deepEqual((await iam.listUserTags(user)).Tags, [])
  const { Users, IsTruncated } = await iam.listUsers({ PathPrefix: '/js-nobody/' })
  assert.deepEqual([Users, IsTruncated], [[], false])
  await iam.deleteUser(user)
  await assert.rejects(iam.getUser(user), NoSuchEntityException)
})

test('a policy with plus signs, blanks and percent signs is returned unchanged', async () => {
  const Condition = { StringEquals: { 'dynamodb:LeadingKeys': 'a+b c%20d 100% <&>' } }
  const PolicyDocument = policy({ Action: 'dynamodb:GetItem', Resource: '*', Condition })
  const PolicyArn = (await iam.createPolicy({ PolicyName: 'js+encoded', PolicyDocument })).Policy.Arn
  const { PolicyVersion } = await iam.getPolicyVersion({ PolicyArn, VersionId: 'v1' })
  // Unlike boto3, this SDK leaves the decoding to its caller.
  assert.equal(decodeURIComponent(PolicyVersion.Document), PolicyDocument)
  await iam.deletePolicy({ PolicyArn })
})

test('the paginator lists users in pages of one', async () => {
  const names = ['js-page-a', 'js-page-b+1', 'js-page-c']
  for (const UserName of names) await iam.createUser({ UserName, Path: '/js-pages/' })
  const client = new IAMClient({ endpoint })
  const pages = await collect(paginateListUsers({ client, pageSize: 1 }, { PathPrefix: '/js-pages/' }))
  assert.deepEqual(
    pages.map((page) => page.Users.map((user) => user.UserName)),
    names.map((name) => [name])
  )
  for (const UserName of names) await iam.deleteUser({ UserName })
})

test('credentials from AssumeRole have the permissions of the role', async () => {
  const sts = new STS({ endpoint })
  const { Account } = await sts.getCallerIdentity({})
  const RoleName = 'js-assumed'
  const trust = policy({ Principal: { AWS: `arn:aws:iam::${Account}:root` }, Action: 'sts:AssumeRole' })
  const { Role } = await iam.createRole({ RoleName, AssumeRolePolicyDocument: trust })
  const inline = { RoleName, PolicyName: 'list' }
  await iam.putRolePolicy({ ...inline, PolicyDocument: policy({ Action: 'dynamodb:ListTables', Resource: '*' }) })
  const { Credentials, AssumedRoleUser } = await sts.assumeRole({ RoleArn: Role.Arn, RoleSessionName: 'ada' })
  assert.equal(AssumedRoleUser.Arn, `arn:aws:sts::${Account}:assumed-role/${RoleName}/ada`)
  assert.ok(Credentials.Expiration > new Date())
  const { AccessKeyId: accessKeyId, SecretAccessKey: secretAccessKey, SessionToken: sessionToken } = Credentials
  const credentials = { accessKeyId, secretAccessKey, sessionToken }
  const dynamodb = new DynamoDB({ credentials })
  await dynamodb.listTables({})
  await iam.deleteRolePolicy(inline)
  if (process.env.STATOR_ENFORCES_POLICIES) {
    assert.equal((await new STS({ endpoint, credentials }).getCallerIdentity({})).Arn, AssumedRoleUser.Arn)
    await assert.rejects(dynamodb.listTables({}), { name: 'AccessDeniedException' })
  }
  await iam.deleteRole({ RoleName })
})
