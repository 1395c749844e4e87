// The Node.js worker of jobs.py. The SDK checks the MD5 of each body.
const { appendFileSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { SQSClient } = require("@aws-sdk/client-sqs");
const { Consumer } = require("sqs-consumer");

const consumer = Consumer.create({
  queueUrl: process.argv[2],
  batchSize: 5,
  sqs: new SQSClient({
    endpoint: process.env.SQS_URL,
    region: "us-east-1",
    credentials: { accessKeyId: "tercet", secretAccessKey: process.env.SQS_SECRET },
  }),
  async handleMessage(message) {
    await setTimeout(50);
    appendFileSync("done", `${JSON.parse(message.Body).job}\n`);
    return message;
  },
});
consumer.on("error", (error) => console.error(error.message));
consumer.start();
