// AWS's DAX client for SDK v2, with the SDK's document client.
'use strict'

const AmazonDaxClient = require('amazon-dax-client')
const AWS = require('aws-sdk')
const { endpoint, works } = require('./dax')

/** Each method returns a request, which is sent only when promise() is called. */
const promised = (client) => new Proxy(client, { get: (of, name) => (request) => of[name](request).promise() })

const dax = new AmazonDaxClient({ endpoints: [endpoint] })
const http = new AWS.DynamoDB({ endpoint: process.env.AWS_ENDPOINT_URL_DYNAMODB })
const documents = [dax, http].map((service) => new AWS.DynamoDB.DocumentClient({ service }))

works({
  dax: promised(dax),
  http: promised(http),
  documents: documents.map(promised),
  set: (values) => documents[1].createSet(values),
  close: () => dax.shutdown()
})
