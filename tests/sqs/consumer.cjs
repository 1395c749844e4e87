// The Node.js worker of jobs.py. The SDK checks the MD5 of each body.
const { appendFileSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { Consumer } = require("sqs-consumer");

const consumer = Consumer.create({
  queueUrl: process.argv[2],
  batchSize: 5,
  // A batch can hold several messages of a FIFO group, so they are done in turn.
  async handleMessageBatch(messages) {
    for (const message of messages) {
      await setTimeout(25);
      appendFileSync("done", `${JSON.parse(message.Body).job}\n`);
    }
    return messages;
  },
});
consumer.on("error", (error) => console.error(error.message));
consumer.start();
