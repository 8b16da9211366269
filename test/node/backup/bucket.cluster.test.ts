/** Requests to a bucket and to the sources of its credentials, which are mocks on loopback. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import type { FindingSource } from '../../../src/api/findings.ts';
import { startNode, type NodeOptions } from '../../../src/index.ts';
import { BucketClient } from '../../../src/node/backup/repository/bucket-client.ts';
import { BucketRepository, PART_BYTES } from '../../../src/node/backup/repository/bucket-repository.ts';
import { listBackups } from '../../../src/node/backup/repository/catalog.ts';
import { storeBackup, write } from '../../../src/node/backup/store-backup.ts';
import { resolveOptions } from '../../../src/node/options/options.ts';
import { until } from '../../../src/lab/until.ts';
import { KEYS, NO_AWS } from '../../support/s3/aws-variables.ts';
import { FakeBucket, refuse, type Received } from '../../support/s3/fake-bucket.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

const QUIET = { step() {}, warn() {} };

let bucket: FakeBucket;
beforeEach(async () => void (bucket = await FakeBucket.start()));
afterEach(() => bucket.close());

const open = (variables = bucket.variables, timeLeftMs?: () => number): BucketRepository =>
  new BucketRepository({ bucket: 'bb', key: 'p' }, variables, undefined, timeLeftMs);

async function* fileOf(...parts: readonly Buffer[]): AsyncGenerator<Buffer> {
  yield* parts;
}

describe('a bucket', () => {
  test('an upload reads at most one part ahead of what the server has', async () => {
    const chunk = randomBytes(300_000);
    let [read, received, mostAhead] = [0, 0, 0];
    bucket.intercept = ({ method, body }) => {
      mostAhead = Math.max(mostAhead, read - received);
      if (method === 'PUT') received += body.length;
      return false;
    };
    async function* file(): AsyncGenerator<Buffer> {
      while (read < 3 * PART_BYTES) {
        read += chunk.length;
        yield chunk;
      }
    }
    expect(await storeBackup(open(), 'a', file(), QUIET)).toBe(bucket.objects.get('p/a')!.length);
    expect(mostAhead).toBeLessThanOrEqual(PART_BYTES + chunk.length);
  });

  test.each([
    ['a part', 'PUT', 507, 'XMinioStorageFull', 'full'],
    ['a part', 'PUT', 403, 'QuotaExceeded', 'full'],
    ['a part', 'PUT', 400, 'ExpiredToken', 'credentials'],
    ['the end', 'POST', 200, 'InternalError', 'unreachable'],
  ])('if %s of an upload (%s) gets %i %s, nothing is left', async (_, refused, status, code, reason) => {
    bucket.intercept = ({ method, url }, response) => {
      if (method !== refused || !url.searchParams.has('uploadId')) return false;
      refuse(response, status, code);
      return true;
    };
    const storing = storeBackup(open(), 'a', fileOf(Buffer.alloc(PART_BYTES + 1)), QUIET);
    await expect(storing).rejects.toMatchObject({ details: { reason } });
    expect([bucket.objects.size, bucket.uploads.size]).toEqual([0, 0]);
  });

  test.each([
    ['repeated', 503, true],
    ['refused', 403, false],
  ])('an urgent upload whose first part is %s is whole or absent', async (_, status, isStored) => {
    const parts = Array.from({ length: 5 }, (__, at) => Buffer.alloc(PART_BYTES, at));
    let attempts = 0;
    bucket.intercept = ({ url }, response) => {
      if (url.searchParams.get('partNumber') !== '1' || attempts++ > 0) return false;
      refuse(response, status, 'Refused');
      return true;
    };
    const [result] = await Promise.allSettled([write(open(), 'a', fileOf(...parts), QUIET, true)]);
    const isWhole = bucket.objects.get('p/a')?.equals(Buffer.concat(parts));
    expect([result.status === 'fulfilled', isWhole, bucket.uploads.size]).toEqual([isStored, isStored || undefined, 0]);
  });

  test('before a deadline, a silent request is repeated, and the repetition may take longer', async () => {
    let requests = 0;
    bucket.intercept = (_, response) => {
      if (++requests > 1) setTimeout(() => response.end(), 1200);
      return true;
    };
    await write(
      open(undefined, () => 4000),
      'a',
      fileOf(Buffer.from('x')),
      QUIET,
    );
    expect(requests).toBe(2);
  });

  test('a server that answers the list of uploads with 404 has none', async () => {
    bucket.intercept = (_, response) => (refuse(response, 404, 'NoSuchUpload'), true);
    expect(await open().leftovers().next()).toMatchObject({ done: true });
  });

  test('a busy server is asked again, and a broken download continues', async () => {
    const content = randomBytes(100_000);
    bucket.objects.set('p/a', content);
    let requests = 0;
    bucket.intercept = (_, response) => {
      if (++requests === 1) refuse(response, 503, 'SlowDown');
      else if (requests === 2) {
        response.writeHead(200, { 'content-length': content.length });
        response.write(content.subarray(0, 5000), () => response.socket!.end());
      }
      return requests <= 2;
    };
    expect((await buffer(open().read('a'))).equals(content)).toBe(true);
  });

  test('a machine whose clock is a day off signs with the time of the server, and in its region', async () => {
    const serverTime = new Date(Date.now() + 86_400_000);
    const scope = `${serverTime.toISOString().slice(0, 10).replaceAll('-', '')}/eu-west-1/s3`;
    bucket.intercept = ({ headers }, response) => {
      if (headers.authorization!.includes(scope)) return false;
      response.setHeader('date', serverTime.toUTCString()).setHeader('x-amz-bucket-region', 'eu-west-1');
      refuse(response, 403, 'RequestTimeTooSkewed');
      return true;
    };
    expect(await listBackups(open())).toEqual([]);
  });

  test('the page of a proxy does not pass for an empty bucket', async () => {
    bucket.intercept = (_, response) => Boolean(response.end('<html>Sign in</html>'));
    await expect(listBackups(open())).rejects.toThrow('is not S3');
  });

  test.each([
    ['plain', 'eu-west-1', 'https://plain.s3.eu-west-1.amazonaws.com/a%20b/c'],
    ['with.dot', 'cn-north-1', 'https://s3.cn-north-1.amazonaws.com.cn/with.dot/a%20b/c'],
  ])('without an endpoint, the bucket %s in %s has its usual URL', (name, region, url) => {
    // This sends no request.
    const client = new BucketClient(name, { AWS_REGION: region, AWS_EC2_METADATA_DISABLED: 'true' }, undefined);
    expect(client.urlOf({ key: 'a b/c' }).href).toBe(url);
  });
});

describe('credentials', () => {
  const ROLE = { AccessKeyId: 'ROLEKEY', SecretAccessKey: 'role-secret', Token: 'role-token' };

  /** Returns variables without credentials, and a file with this text. */
  function withFile(text: string): { readonly base: Record<string, string>; readonly file: string } {
    const [file, empty] = [path.join(testDirectory(), 'file'), path.join(testDirectory(), 'empty')];
    writeFileSync(file, text);
    writeFileSync(empty, '');
    return { base: { ...NO_AWS, AWS_ENDPOINT_URL: bucket.url, AWS_SHARED_CREDENTIALS_FILE: empty }, file };
  }

  /** `answer` plays the source. Expects that the bucket is then called with the role. */
  async function expectRole(
    variables: Record<string, string>,
    answer: (request: Received) => string | false,
  ): Promise<void> {
    const signed: string[] = [];
    bucket.intercept = (request, response) => {
      const { headers, url } = request;
      if (url.pathname === '/bb')
        return signed.push(`${headers.authorization} ${String(headers['x-amz-security-token'])}`) < 0;
      const text = answer(request);
      response.writeHead(text === false ? 403 : 200).end(text || '');
      return true;
    };
    await listBackups(open(variables));
    expect(signed).toEqual([expect.stringMatching(/Credential=ROLEKEY\/.* role-token$/u)]);
  }

  test('of a web identity', async () => {
    const { base, file } = withFile('jwt\n');
    const variables = { ...base, AWS_WEB_IDENTITY_TOKEN_FILE: file, AWS_ROLE_ARN: 'arn:role' };
    await expectRole(variables, ({ body }) => {
      const form = new URLSearchParams(body.toString());
      const keys = '<AccessKeyId>ROLEKEY</AccessKeyId><SecretAccessKey>s</SecretAccessKey>';
      const isRight = form.get('WebIdentityToken') === 'jwt' && form.get('RoleArn') === 'arn:role';
      return isRight && `<Credentials>${keys}<SessionToken>role-token</SessionToken></Credentials>`;
    });
  });

  test('of a container', async () => {
    const { base, file } = withFile('pod-token\n');
    const source = {
      AWS_CONTAINER_CREDENTIALS_FULL_URI: `${bucket.url}/v1`,
      AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: file,
    };
    await expectRole(
      { ...base, ...source },
      ({ headers }) => headers.authorization === 'pod-token' && JSON.stringify(ROLE),
    );
  });

  test('of an instance', async () => {
    const source = { AWS_EC2_METADATA_DISABLED: 'false', AWS_EC2_METADATA_SERVICE_ENDPOINT: bucket.url };
    await expectRole({ ...withFile('').base, ...source }, ({ method, url, headers }) => {
      if (method === 'PUT') return 'session';
      if (headers['x-aws-ec2-metadata-token'] !== 'session') return false;
      return url.pathname.endsWith('/security-credentials/member') ? JSON.stringify(ROLE) : 'member';
    });
  });

  test('of a profile, with comments, as Notepad saves it', async () => {
    const lines = ['\uFEFF[default]', 'aws_access_key_id=OTHER', '[ops]', 'aws_access_key_id = ROLEKEY # of May'];
    const { base, file } = withFile(
      [...lines, 'AWS_SECRET_ACCESS_KEY=s', 'aws_session_token="role-token"\t; old'].join('\r\n'),
    );
    await expectRole({ ...base, AWS_SHARED_CREDENTIALS_FILE: file, AWS_PROFILE: 'ops' }, () => false);
  });

  test.each([
    [{}, 'there are no credentials'],
    [{ AWS_SECRET_ACCESS_KEY: 'hidden' }, 'a key is missing'],
    [{ AWS_ACCESS_KEY_ID: 'a', AWS_SECRET_ACCESS_KEY: 'b', AWS_SESSION_TOKEN: 'hidden\nhidden' }, 'malformed'],
    [{ AWS_CONTAINER_CREDENTIALS_FULL_URI: 'URL' }, 'not JSON'],
    [{ AWS_ENDPOINT_URL: 'http://key:hidden@127.0.0.1:1' }, 'without user and password'],
  ])('%j is refused, and not shown', async (given, message) => {
    bucket.intercept = (_, response) => Boolean(response.end('hidden'));
    const variables = {
      ...withFile('').base,
      ...(JSON.parse(JSON.stringify(given).replace('"URL"', `"${bucket.url}"`)) as object),
    };
    const listing = Promise.resolve().then(() => listBackups(open(variables)));
    await expect(listing).rejects.toThrow(message);
    await expect(listing).rejects.not.toThrow('hidden');
  });
});

test.each([
  [{ to: 's3://key:hidden@bucket/prefix' }, 'without @'],
  [{ to: 's3://key:hid/den@bucket' }, 'without @'],
  [{ to: 'https://hidden.example.com/bucket' }, 'AWS_ENDPOINT_URL'],
  [{ to: 's3://bucket/a/../b' }, 'cannot contain'],
  [{ to: '/data/backups' }, 'in the data directory'],
  [{ to: '/backups', every: 'daily' }, 'backup.every'],
  [{ to: '/backups', keep: 0 }, 'backup.keep'],
  [{ to: '/backups', kept: 3 }, 'backup.kept is not an option'],
  ['/backups', 'backup.to'],
])('the option backup %j is refused', (backup, message) => {
  const resolve = (): unknown => resolveOptions({ dataDir: '/data', backup } as NodeOptions);
  expect(resolve).toThrow(expect.objectContaining({ code: 'ERR_CONFIG', message: expect.stringContaining(message) }));
  expect(resolve).not.toThrow('hid');
});

test('a store that refuses or hangs raises the alert with its reason, costs no write, and shows no key', async () => {
  const variables = { ...bucket.variables, AWS_SESSION_TOKEN: 'session-token' };
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
  bucket.intercept = ({ method, headers }, response) => {
    if (method === 'PUT') refuse(response, 507, 'Full', `${JSON.stringify(headers)} ${KEYS.secretAccessKey}`);
    return method === 'PUT';
  };
  const lines: string[] = [];
  const log = (fields: object, message?: string): void => void lines.push(JSON.stringify([fields, message]));
  const logger = { debug: log, info: log, warn: log, error: log };
  const backup = { to: 's3://bb/p', every: '1s' };
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 }, logger, backup });
  onTestFinished(() => node.close());
  const metrics = async (): Promise<string> => await (await fetch(`${node.url}/metrics`)).text();
  const alert = 'kvorum_finding{alert="KvorumBackupTooOld",subject="full"} 1';
  await until(async () => (await metrics()).includes(alert), { timeoutMs: 20_000, what: 'the alert' });
  const shown = [...lines, await metrics(), JSON.stringify(await (node as unknown as FindingSource).findings())].join();
  expect(shown).toMatch(/backup failed: PUT s3:\/\/bb\/p\/000001-.* 507 Full[^]*the folder or bucket is full/u);
  for (const secret of [...Object.values(KEYS), 'session-token']) expect(shown).not.toContain(secret);

  const held = Promise.withResolvers<() => void>();
  bucket.intercept = ({ method }, response) => {
    if (method === 'PUT') held.resolve(() => response.destroy());
    return method === 'PUT';
  };
  const release = await held.promise;
  for (let at = 0; at < 20; at++) await node.put('key', String(at));
  expect(await metrics()).toMatch(/^kvorum_backup_running 1$/mu);
  bucket.intercept = () => false;
  release();
  await until(async () => !(await metrics()).includes('KvorumBackupTooOld'), { timeoutMs: 20_000, what: 'a backup' });
  expect(bucket.objects.size).toBeGreaterThan(0);
});

test('a cluster that needs no backup is asked for none', async () => {
  const node = await startNode({ dataDir: testDirectory(), backup: false });
  onTestFinished(() => node.close());
  const checks = (await (node as unknown as FindingSource).findings()).map(({ check }) => check);
  expect(checks).toContain('disk');
  expect(checks).not.toContain('backup');
});
