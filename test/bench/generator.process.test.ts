import { execFile } from 'node:child_process';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { GeneratorOptions } from '../../bench/generator.ts';
import type { LoadResult } from '../../bench/result.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const GENERATOR = join(import.meta.dirname, '..', '..', 'bench', 'generator.ts');
const servers: Server[] = [];

afterEach(async () => {
  for (const server of servers.splice(0)) {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  }
});

async function serve(
  answer: (request: IncomingMessage, response: ServerResponse, body: Buffer) => void,
): Promise<string> {
  const server = createServer((request, response) => {
    const parts: Buffer[] = [];
    request
      .on('data', (part: Buffer) => parts.push(part))
      .on('end', () => answer(request, response, Buffer.concat(parts)));
  });
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function reply(response: ServerResponse, status: number): void {
  response.writeHead(status, { 'Content-Length': 2 }).end('{}');
}

async function generate(endpoints: string[], options: Partial<GeneratorOptions>): Promise<LoadResult> {
  const whole: GeneratorOptions = {
    op: 'put',
    endpoints,
    clients: 4,
    seconds: 1,
    warmupSeconds: 0,
    keys: 100_000,
    keyPrefix: 'k',
    keyDigits: 7,
    valueBytes: 256,
    stale: false,
    patienceMs: 500,
    ...options,
  };
  const { stdout } = await promisify(execFile)(process.execPath, [GENERATOR, JSON.stringify(whole)], { timeout: 9000 });
  const [first, second] = stdout.trim().split('\n');
  expect(JSON.parse(first ?? '')).toEqual({ event: 'measuring' });
  return JSON.parse(second ?? '') as LoadResult;
}

describe('the load generator', () => {
  it('writes every key of a fill once, also when a write has to be repeated, and deals its clients out', async () => {
    const written = new Map<string, number>();
    const served: number[] = [];
    let refused = 0;
    const endpoint = async (node: number): Promise<string> =>
      await serve((request, response, body) => {
        served[node] = (served[node] ?? 0) + 1;
        expect(request.method).toBe('PUT');
        expect(body).toHaveLength(256);
        if (request.url?.endsWith('7') === true && refused < 20) {
          refused++;
          reply(response, 503);
        } else {
          written.set(String(request.url), (written.get(String(request.url)) ?? 0) + 1);
          reply(response, 200);
        }
      });
    const endpoints = [await endpoint(0), await endpoint(1), await endpoint(2)];
    const result = await generate(endpoints, { count: 500, keys: 500, clients: 6 });
    expect(written.size).toBe(500);
    expect([...written.values()].every((times) => times === 1)).toBe(true);
    expect(written.has('/v1/kv/k0000000') && written.has('/v1/kv/k0000499')).toBe(true);
    expect(result.errors).toEqual({ 'HTTP 503': 20 });
    expect(served.every((count) => count > 50)).toBe(true);
  });

  it('reads answers in pieces, and counts what it measured', async () => {
    let answers = 0;
    const endpoint = await serve((request, response) => {
      expect(request.url).toMatch(/^\/v1\/kv\/k\d{7}\?consistency=stale$/);
      answers++;
      response.writeHead(200, { 'content-length': 256 });
      response.write('y'.repeat(100));
      setImmediate(() => response.end('y'.repeat(156)));
    });
    const result = await generate([endpoint], { op: 'get', stale: true });
    expect(result.ops).toBeGreaterThan(10);
    expect(answers - result.ops).toBeLessThanOrEqual(4);
    expect(result.perSecond).toBeCloseTo(result.ops / result.seconds);
    expect(result.p50Ms).toBeGreaterThan(0);
    expect(result.p999Ms).toBeGreaterThanOrEqual(result.p50Ms);
  });

  it('continues after a broken connection', async () => {
    let requests = 0;
    const endpoint = await serve((request, response) => {
      requests++;
      if (requests % 10 === 5) request.socket.destroy();
      else reply(response, 200);
    });
    const result = await generate([endpoint], { count: 100, keys: 100 });
    expect(result.ops).toBe(100);
    expect(Object.values(result.errors).reduce((sum, count) => sum + count, 0)).toBeGreaterThan(5);
  });

  it('gives up a fill when no write is acknowledged', async () => {
    const endpoint = await serve((_request, response) => reply(response, 507));
    await expect(generate([endpoint], { count: 100, keys: 100 })).rejects.toThrow(
      /no write was acknowledged.*HTTP 507/s,
    );
  });

  it('in an open loop counts the wait of requests that were due while the server stood still', async () => {
    let stalled = false;
    const endpoint = await serve((_request, response) => {
      const answer = (): void => reply(response, 200);
      if (stalled) {
        answer();
      } else {
        stalled = true;
        setTimeout(answer, 400);
      }
    });
    const rate = 200;
    const result = await generate([endpoint], { clients: 1, rate, count: rate });
    // 80 of 200 requests were due in the slow 400 ms. A closed loop would find only one slow
    // request in hundreds.
    expect(result.ops).toBe(rate);
    expect(result.perSecond).toBeLessThanOrEqual(rate * 1.2);
    expect(result.p99Ms).toBeGreaterThan(300);
  });
});
