/** Tests the sources of the secret and the token. */
import { chmodSync, chownSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { openFile, openToOthers, readJoinToken, readSecret, readToken, readTokens } from '../../cmd/commands/secret.ts';
import type { FileReader } from '../../cmd/commands/secret.ts';
import { needs } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();

function file(content: string): string {
  const name = path.join(directory, 'secret');
  writeFileSync(name, content);
  return name;
}

test('a named file goes before the variable, and the newline at its end does not count', () => {
  const environment = { KVORUM_SECRET: 'from the environment' };
  expect(readSecret(undefined, {})).toBeUndefined();
  expect(readSecret(undefined, { KVORUM_SECRET: '' })).toBeUndefined();
  expect(readSecret(undefined, environment)).toBe('from the environment');
  expect(readSecret(file('from the file\n'), environment)).toBe('from the file');
  expect(readSecret(file(' with spaces \r\n'), environment)).toBe(' with spaces ');
});

test('an empty or missing file is refused by the name of its option', () => {
  expect(() => readSecret(file('\n'), {})).toThrow(/^--secret-file: .* is empty$/);
  expect(() => readSecret(path.join(directory, 'missing'), {})).toThrow(/^--secret-file: ENOENT/);
});

test('a token that no request could carry is refused', () => {
  expect(readToken(file('abc-._~+/=\n'), {})).toBe('abc-._~+/=');
  expect(readToken(file('\uFEFFabc \r\n\n'), {})).toBe('abc');
  expect(readToken(undefined, { KVORUM_HTTP_TOKEN: '"abc"\n' })).toBe('abc');
  expect(readTokens(file('# kvorum secrets\nnew\n#gone\nold\n'), {})).toEqual(['new', 'old']);
  expect(() => readToken(file('# kvorum secrets\n#gone\n'), {})).toThrow(/has no token, only comments$/);
  expect(() => readToken(file('two words'), {})).toThrow(/^--http-token-file: .*: a bearer token may contain only/);
  expect(() => readToken(undefined, { KVORUM_HTTP_TOKEN: 'ü' })).toThrow(/^KVORUM_HTTP_TOKEN: a bearer token/);
});

test('a join token: from the command line, else from a file, else from the variable', () => {
  const environment = { KVORUM_JOIN_TOKEN: 'from-variable' };
  const named = file('from-file\n');
  expect(readJoinToken('given', named, environment)).toBe('given');
  expect(readJoinToken(' "given"\n', undefined, {})).toBe('given');
  expect(readJoinToken(undefined, named, environment)).toBe('from-file');
  expect(readJoinToken(undefined, undefined, environment)).toBe('from-variable');
  expect(readJoinToken(undefined, undefined, { KVORUM_JOIN_TOKEN: '' })).toBeUndefined();
  expect(() => readJoinToken('two words', undefined, {})).toThrow(/^--join-token: is not a join token/);
  expect(() => readJoinToken(undefined, file('a\nb\n'), {})).toThrow(
    /^--join-token-file: .*secret: is not a join token/,
  );
});

test('a file that other users can read causes a warning', needs('posix'), () => {
  const secret = file('a secret');
  for (const [mode, isOpen] of [
    [0o600, false],
    [0o400, false],
    [0o640, true],
    [0o604, true],
  ] as const) {
    chmodSync(secret, mode);
    expect(openToOthers(secret)).toEqual(
      isOpen ? `other users can read ${secret} (mode ${mode.toString(8)}): chmod go= ${secret}` : null,
    );
  }
  expect(openToOthers(`${secret}.missing`)).toBeNull();
});

test('a secret of Kubernetes is read through the group, without a warning', needs('root'), () => {
  const secret = file('a secret');
  chownSync(secret, 1000, process.getgid!());
  chmodSync(secret, 0o440);
  expect(openToOthers(secret)).toBeNull();
  chmodSync(secret, 0o444);
  expect(openToOthers(secret)).toContain('mode 444');
});

test('the advice for an open file keeps the access of the node', needs('root'), () => {
  const secret = file('a secret');
  const node = { uid: 999, groups: [999] };
  const root = { uid: 0, groups: [0] };
  const unknown = { uid: null, groups: null };
  const advice = (owner: number, group: number, mode: number, reader: FileReader): string | undefined => {
    chownSync(secret, owner, group);
    chmodSync(secret, mode);
    return openFile(secret, reader)?.remedy.replaceAll(secret, 'FILE');
  };
  expect(advice(0, 999, 0o640, node)).toBeUndefined();
  expect(advice(0, 999, 0o644, node)).toBe('chmod o= FILE');
  expect(advice(0, 0, 0o644, node)).toBe('chown 999 FILE && chmod go= FILE');
  expect(advice(999, 999, 0o644, node)).toBe('chmod go= FILE');
  expect(advice(999, 999, 0o644, root)).toBe('chmod go= FILE');
  expect(advice(0, 999, 0o640, unknown)).toBeUndefined();
  expect(advice(0, 0, 0o644, unknown)).toBe('chown USER_OF_THE_NODE FILE && chmod go= FILE');
});
