/**
 * Sends requests to the members from within their network. Each line of the input is a `Question`,
 * and gets a line with the answer to each URL, which is null if the request has failed.
 */
import { createInterface } from 'node:readline';
import { askJson } from '../cluster.ts';

export interface Question {
  readonly urls: readonly string[];
  readonly body: object;
}

for await (const line of createInterface({ input: process.stdin })) {
  const { urls, body } = JSON.parse(line) as Question;
  console.log(JSON.stringify(await Promise.all(urls.map((url) => askJson(url, body)))));
}
