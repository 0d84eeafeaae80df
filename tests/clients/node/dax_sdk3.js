// AWS's DAX clients for SDK v3: the low-level client and the document client.
'use strict'

const { Dax } = require('@amazon-dax-sdk/client-dax')
const { DaxDocument } = require('@amazon-dax-sdk/lib-dax')
const { DynamoDB } = require('@aws-sdk/client-dynamodb')
const { DynamoDBDocument } = require('@aws-sdk/lib-dynamodb')
const { endpoint, works } = require('./dax')

const dax = new Dax({ endpoints: [endpoint] })
const documents = new DaxDocument({ endpoints: [endpoint] })
const http = new DynamoDB({})

works({
  dax,
  http,
  documents: [documents, DynamoDBDocument.from(http)],
  set: (values) => new Set(values),
  close: () => {
    dax.shutdown()
    documents.shutdown()
  }
})
