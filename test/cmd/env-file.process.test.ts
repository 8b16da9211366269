/** Tests `kvorum.env`. test/integration/systemd.process.test.ts compares with a real systemd. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { envFileText, parseEnvFile } from '../../cmd/parsing/env-file.ts';
import { bucketVariables } from '../../cmd/snapshot/bucket-variables.ts';
import { needs } from '../support/needs.ts';
import * as fc from '../support/property.ts';
import { testDirectory } from '../support/temporary-directory.ts';

test.each([
  ['A=an$example  with spaces ', 'an$example  with spaces', ''],
  ['A=$HOME', '$HOME', ''],
  ['\uFEFF# a comment\r\n; too\r\n A = b\r\n', 'b', ''],
  ['A=it\'s "b"#c', 'it\'s "b"#c', ''],
  ['A=b\\\nc\\ ', 'bc ', ''],
  ['A="b\nc\\$\\n" # a comment', 'b\nc$\\n', ''],
  ['export A=an$example # a comment', 'an$example', ''],
  ["export A='$HOME' # it's text", '$HOME', ''],
  ['A=b # c', 'b # c', 'line 1 has a #'],
  ['A="b\n', 'b\n', 'without an end'],
  ['A=b\nexport A=c', 'b', 'line 2 is left out'],
  ['set -a\nA=b', 'b', 'not NAME=VALUE in UTF-8'],
  ['export A="$PATH:/opt"', undefined, 'only a shell'],
  ['export A=$(cat key)', undefined, 'only a shell'],
  ['export A=a"b c"', undefined, 'only a shell'],
  ['export A=b B=c', undefined, 'only a shell'],
])('%j sets A to %j', (text, value, warning) => {
  const expected = {
    variables: { A: value },
    exported: text.startsWith('export') && warning === '' ? ['A'] : [],
    warnings: warning === '' ? [] : [expect.stringContaining(warning)],
  };
  const wide = (): Buffer => Buffer.from(text.replace(/^\uFEFF?/u, '\uFEFF'), 'utf16le');
  for (const bytes of [Buffer.from(text), wide(), wide().swap16()]) expect(parseEnvFile(bytes)).toEqual(expected);
});

test('a shell and the parser find each generated value in the shipped form', needs('posix'), async () => {
  const unit = fc.constantFrom(...'aA0 \t\n\r$`"\'\\#;=~*!&(){}é'.split(''));
  const values = await fc.sample(fc.string({ unit }), { numRuns: 500 });
  const variables = Object.fromEntries(values.map((value, at) => [`V${at}`, value]));
  const text = envFileText(variables);
  expect(parseEnvFile(Buffer.from(text))).toEqual({ variables, exported: [], warnings: [] });
  const input = `${text}printf '%s\\0' ${values.map((_, at) => `"$V${at}"`).join(' ')}`;
  expect(execFileSync('sh', { input, encoding: 'utf8', cwd: testDirectory() }).split('\0')).toEqual([...values, '']);
});

test('commands get the variables beside their config, unless the caller has chosen an account or another bucket', () => {
  const config = path.join(testDirectory(), 'kvorum.json');
  writeFileSync(config, '{"backupTo": "s3://ours/a"}');
  expect(bucketVariables('ours', config, {})).toEqual({});
  writeFileSync(path.join(config, '../kvorum.env'), 'export AWS_ACCESS_KEY_ID=a$b\nAWS_REGION=x\nKVORUM_QUOTA=1GiB');
  expect(bucketVariables('offsite', config, {})).toEqual({});
  expect(bucketVariables('ours', config, { AWS_REGION: 'y', AWS_ACCESS_KEY_ID: '' })).toEqual({
    AWS_ACCESS_KEY_ID: 'a$b',
  });
  expect(bucketVariables('ours', config, { AWS_PROFILE: 'mine' })).toEqual({});
});
