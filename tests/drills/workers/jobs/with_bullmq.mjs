// A producer for BullMQ, or with the argument `work` its worker.

import { appendFileSync, existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };
const note = (event, job = "") => appendFileSync(process.env.JOURNAL, `${event} ${job}\n`);

if (process.argv[2] === "work") {
  note("loaded");
  while (!existsSync("start")) await sleep(100);
  new Worker("jobs", async (job) => note("done", job.data), { connection });
} else {
  const queue = new Queue("jobs", { connection });
  for await (const job of createInterface({ input: process.stdin })) {
    try {
      await queue.add("work", job);
      note("accepted", job);
    } catch (error) {
      console.error(error.message);
      note("refused", job);
    }
  }
}
