// Amplify, amazon-cognito-identity-js and aws-jwt-verify against the public listener. test_cognito.py runs it, and
// answers each line `code ADDRESS` with the code that was mailed there.
'use strict'

const assert = require('node:assert/strict')
const dns = require('node:dns')
const readline = require('node:readline')

// Browsers resolve *.localhost to this machine, but Node.js does not.
const { lookup } = dns
dns.lookup = (host, ...rest) => lookup(host.endsWith('.localhost') ? '127.0.0.1' : host, ...rest)

const [client, endpoint, userPoolId, clientId] = process.argv.slice(2)
const [username, password, nextPassword] = [`${client}@example.com`, 'Correct-horse-1', 'Correct-horse-2']
const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]()

async function mailedCode() {
  console.log(`code ${username}`)
  return (await lines.next()).value
}

async function verify(idToken, accessToken) {
  const { CognitoJwtVerifier } = require('aws-jwt-verify')
  const keys = await (await fetch(`${endpoint}${userPoolId}/.well-known/jwks.json`)).json()
  const [id, access] = ['id', 'access'].map((tokenUse) => CognitoJwtVerifier.create({ userPoolId, clientId, tokenUse }))
  for (const verifier of [id, access]) verifier.cacheJwks(keys)
  assert.equal(id.verifySync(idToken).email, username)
  assert.equal(access.verifySync(accessToken).sub, id.verifySync(idToken).sub)
  assert.throws(() => id.verifySync(accessToken))
}

async function amplify() {
  const { Amplify } = require('aws-amplify')
  const auth = require('aws-amplify/auth')
  Amplify.configure({ Auth: { Cognito: { userPoolId, userPoolClientId: clientId, userPoolEndpoint: endpoint } } })
  const { nextStep } = await auth.signUp({ username, password, options: { userAttributes: { email: username } } })
  assert.equal(nextStep.signUpStep, 'CONFIRM_SIGN_UP')
  await auth.confirmSignUp({ username, confirmationCode: await mailedCode() })
  await assert.rejects(auth.signIn({ username, password: nextPassword }), { name: 'NotAuthorizedException' })
  assert.ok((await auth.signIn({ username, password })).isSignedIn)
  const first = (await auth.fetchAuthSession()).tokens
  const { tokens } = await auth.fetchAuthSession({ forceRefresh: true })
  assert.notEqual(tokens.accessToken.toString(), first.accessToken.toString())
  await verify(tokens.idToken.toString(), tokens.accessToken.toString())
  await auth.updateUserAttributes({ userAttributes: { name: 'Ada' } })
  assert.equal((await auth.fetchUserAttributes()).name, 'Ada')
  await auth.signOut()
  await auth.resetPassword({ username })
  await auth.confirmResetPassword({ username, confirmationCode: await mailedCode(), newPassword: nextPassword })
  assert.ok((await auth.signIn({ username, password: nextPassword })).isSignedIn)
  await auth.deleteUser()
}

async function identity() {
  const { AuthenticationDetails, CognitoUser, CognitoUserPool } = require('amazon-cognito-identity-js')
  const call = (object, method, ...values) => require('node:util').promisify(object[method]).apply(object, values)
  const Pool = new CognitoUserPool({ UserPoolId: userPoolId, ClientId: clientId, endpoint })
  const user = new CognitoUser({ Username: username, Pool })
  const signIn = (Password) =>
    new Promise((onSuccess, onFailure) => {
      user.authenticateUser(new AuthenticationDetails({ Username: username, Password }), { onSuccess, onFailure })
    })
  await call(Pool, 'signUp', username, password, [{ Name: 'email', Value: username }], null)
  await assert.rejects(signIn(password), { name: 'UserNotConfirmedException' })
  await call(user, 'confirmRegistration', await mailedCode(), false)
  const session = await call(user, 'refreshSession', (await signIn(password)).getRefreshToken())
  await verify(session.getIdToken().getJwtToken(), session.getAccessToken().getJwtToken())
  await call(user, 'changePassword', password, nextPassword)
  const last = await signIn(nextPassword)
  await new Promise((onSuccess, onFailure) => user.globalSignOut({ onSuccess, onFailure }))
  await assert.rejects(call(user, 'refreshSession', last.getRefreshToken()), { name: 'NotAuthorizedException' })
}

;({ amplify, identity })[client]().then(() => process.exit(0))
