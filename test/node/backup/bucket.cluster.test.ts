/** Requests to a bucket and to the sources of its credentials, which are mocks on loopback. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import type { FindingSource } from '../../../src/api/findings.ts';
import { startNode, type NodeOptions } from '../../../src/index.ts';
import { BucketRepository } from '../../../src/node/backup/repository/bucket-repository.ts';
import { PART_BYTES } from '../../../src/node/backup/repository/bucket-upload.ts';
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
afterEach(async () => {
  vi.unstubAllEnvs();
  await bucket.close();
});

function open(variables = bucket.variables, timeLeftMs?: () => number): BucketRepository {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  return new BucketRepository({ bucket: 'bb', key: 'p' }, undefined, timeLeftMs);
}

async function* fileOf(...parts: readonly Buffer[]): AsyncGenerator<Buffer> {
  yield* parts;
}

describe('a bucket', () => {
  test('an endpoint in the config file of AWS does not move the backups', async () => {
    const file = path.join(testDirectory(), 'config');
    writeFileSync(file, `[default]\nendpoint_url = ${bucket.variables['AWS_ENDPOINT_URL']}\n`);
    // No request leaves this machine.
    const dial = vi.spyOn(https.globalAgent, 'createConnection').mockImplementation(({ host }) => {
      throw new Error(`dialled ${host}`);
    });
    onTestFinished(() => dial.mockRestore());
    const variables = { AWS_ENDPOINT_URL: '', AWS_ENDPOINT_URL_S3: '', AWS_CA_BUNDLE: '', AWS_CONFIG_FILE: file };
    const storing = write(open({ ...bucket.variables, ...variables }), 'a', fileOf(Buffer.from('a')), QUIET);
    await expect(storing).rejects.toThrow(/dialled .*amazonaws\.com/u);
    expect(bucket.objects.size).toBe(0);
  });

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

  test.for(
    ['', '<?xml version="1.0" encoding="UTF-8"?>\n  ', '<html>Sign in</html>'].flatMap((body) =>
      [1, PART_BYTES + 1].map((bytes) => ({ body, bytes })),
    ),
  )('an upload whose end gets 200 without a result is not stored: %j', async ({ body, bytes }) => {
    bucket.intercept = ({ method, url }, response) => {
      const isEnd = bytes === 1 ? method === 'PUT' : method === 'POST' && url.searchParams.has('uploadId');
      return isEnd && Boolean(response.end(body));
    };
    await expect(write(open(), 'a', fileOf(Buffer.alloc(bytes)), QUIET)).rejects.toThrow('cannot store s3://bb/p/a');
    expect(bucket.uploads.size).toBe(0);
  });

  test('an abort ends a request that hangs', async () => {
    const controller = new AbortController();
    bucket.intercept = () => (controller.abort(), true);
    open();
    const listing = listBackups(new BucketRepository({ bucket: 'bb', key: 'p' }, controller.signal));
    await expect(listing).rejects.toThrow('aborted');
  });

  test('before a deadline, a silent request is repeated, and the repetition may take longer', async () => {
    let requests = 0;
    bucket.intercept = (_, response) => {
      if (++requests > 1) setTimeout(() => response.setHeader('etag', '"tag"').end(), 1200);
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

  test('a machine whose clock is a day off signs with the time of the server', async () => {
    const serverTime = new Date(Date.now() + 86_400_000);
    const scope = `${serverTime.toISOString().slice(0, 10).replaceAll('-', '')}/us-east-1/s3`;
    bucket.intercept = ({ headers }, response) => {
      if (headers.authorization!.includes(scope)) return false;
      response.setHeader('date', serverTime.toUTCString());
      refuse(response, 403, 'RequestTimeTooSkewed');
      return true;
    };
    expect(await listBackups(open())).toEqual([]);
  });

  test('the page of a proxy does not pass for an empty bucket', async () => {
    bucket.intercept = (_, response) => Boolean(response.end('<html>Sign in</html>'));
    await expect(listBackups(open())).rejects.toThrow('is not S3');
  });

  test('a bucket in another region is found', async () => {
    bucket.intercept = ({ headers }, response) => {
      if (headers.authorization!.includes('/eu-west-1/s3')) return false;
      refuse(response.setHeader('x-amz-bucket-region', 'eu-west-1'), 301, 'PermanentRedirect');
      return true;
    };
    expect(await listBackups(open())).toEqual([]);
  });
});

describe('credentials', () => {
  const ROLE = {
    AccessKeyId: 'ROLEKEY',
    SecretAccessKey: 'role-secret',
    Token: 'role-token',
    Expiration: '2100-01-01T00:00:00Z',
  };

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
      if (url.pathname.startsWith('/bb'))
        return signed.push(`${headers.authorization} ${String(headers['x-amz-security-token'])}`) < 0;
      const text = answer(request);
      response.writeHead(text === false ? 403 : text.includes('<Error>') ? 400 : 200).end(text || '');
      return true;
    };
    await listBackups(open(variables));
    expect(signed).toEqual([expect.stringMatching(/Credential=ROLEKEY\/.* role-token$/u)]);
  }

  test('of a web identity, after a transient error of STS', async () => {
    const { base, file } = withFile('jwt');
    let calls = 0;
    const variables = { ...base, AWS_WEB_IDENTITY_TOKEN_FILE: file, AWS_ROLE_ARN: 'arn:role' };
    await expectRole(variables, ({ body }) => {
      if (++calls === 1) return '<ErrorResponse><Error><Code>IDPCommunicationError</Code></Error></ErrorResponse>';
      const form = new URLSearchParams(body.toString());
      const keys = '<AccessKeyId>ROLEKEY</AccessKeyId><SecretAccessKey>s</SecretAccessKey>';
      const isRight = form.get('WebIdentityToken') === 'jwt' && form.get('RoleArn') === 'arn:role';
      const credentials = `<Credentials>${keys}<SessionToken>role-token</SessionToken></Credentials>`;
      const name = 'AssumeRoleWithWebIdentity';
      return isRight && `<${name}Response><${name}Result>${credentials}</${name}Result></${name}Response>`;
    });
  });

  test('of a container', async () => {
    const { base, file } = withFile('pod-token');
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
      [...lines, 'aws_secret_access_key=s', 'aws_session_token="role-token"\t; old'].join('\r\n'),
    );
    await expectRole({ ...base, AWS_SHARED_CREDENTIALS_FILE: file, AWS_PROFILE: 'ops' }, () => false);
  });

  test('of variables with quotes and line breaks', async () => {
    const keys = { AWS_ACCESS_KEY_ID: '"ROLEKEY"', AWS_SECRET_ACCESS_KEY: 's', AWS_SESSION_TOKEN: 'role-token\n' };
    await expectRole({ ...withFile('').base, ...keys }, () => false);
  });

  test('of a credentials file that has changed since the last backup', async () => {
    const { base, file } = withFile('[default]\naws_access_key_id=OLD\naws_secret_access_key=s');
    const variables = { ...base, AWS_SHARED_CREDENTIALS_FILE: file };
    await listBackups(open(variables));
    writeFileSync(file, '[default]\naws_access_key_id=ROLEKEY\naws_secret_access_key=s\naws_session_token=role-token');
    await expectRole(variables, () => false);
  });

  test.each([
    [{}, 'cannot get credentials'],
    [{ AWS_SECRET_ACCESS_KEY: 'hidden' }, 'cannot get credentials'],
    [
      { AWS_ACCESS_KEY_ID: 'KEY', AWS_SECRET_ACCESS_KEY: 'SECRET', AWS_SESSION_TOKEN: 'hidden\nhidden' },
      'Invalid character',
    ],
    [{ AWS_CONTAINER_CREDENTIALS_FULL_URI: 'URL' }, 'malformed'],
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
  expect(shown).toMatch(
    /backup failed: cannot store s3:\/\/bb\/p\/000001-.* 507 Full[^]*the folder or bucket is full/u,
  );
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
