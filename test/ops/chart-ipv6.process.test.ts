/** Runs members with the variables of the chart, on the network that ipv6-pods.sh creates. */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { Authority } from '../support/authority.ts';
import { cleanEnvironment, ENTRY } from '../support/cli.ts';
import { needs, program } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { valuesOf } from './chart-manual.ts';
import { HELM, render, variablesOf } from './chart-rendering.ts';

const SCRIPT = path.join(import.meta.dirname, 'ipv6-pods.sh');
/** With its own process ids, the end of the script also ends the members. */
const NAMESPACES = ['--map-root-user', '--net', '--mount', '--pid', '--fork', '--kill-child'];
/** Vitest cannot interrupt a synchronous call, so this limit ends a hang. */
const TIMEOUT_MS = 100_000;

const PROBE = `mount -t tmpfs tmpfs /run; ip netns add pod; ip link add pods type bridge
  ip link add pod type veth peer name eth0 netns pod; ip address add fd00::1/64 dev pods`;
const { status: probed } = spawnSync('unshare', [...NAMESPACES, 'sh', '-ec', PROBE]);
const obstacle = probed === 0 ? null : '`unshare` and `ip` cannot connect network namespaces over IPv6';
const NEEDS = needs('linux', HELM, program('ip'), program('nsenter'), program('openssl'), { name: 'kernel', obstacle });

test('three members of the chart serve on a network that has only IPv6', NEEDS, () => {
  const directory = testDirectory();
  const write = (file: string, text: string): void => writeFileSync(path.join(directory, file), text, { mode: 0o600 });
  write('secret', 'the secret of the test');
  write('http-token', 'a-token-of-the-test');
  const authority = new Authority(directory);
  const { certificate, key } = authority.issue(
    'kvorum',
    '/CN=kvorum',
    'DNS:kvorum-client.shop.svc,DNS:*.kvorum.shop.svc',
  );
  for (const [file, text] of Object.entries({
    'tls.crt': certificate,
    'tls.key': key,
    'ca.crt': authority.certificate,
  }))
    write(file, text);
  const rendered = variablesOf(
    render({ existingSecret: 'own', tls: { existingSecret: 'certificate' }, ...valuesOf('IPv6') }),
  );
  const pods = ['kvorum-0', 'kvorum-1', 'kvorum-2'];
  for (const pod of pods) {
    const variables = Object.entries({ ...rendered, KVORUM_NAME: pod, NAMESPACE: 'shop' })
      .map(([name, value]) => `${name}=${value}\n`)
      .join('')
      .replaceAll('$(KVORUM_NAME)', pod)
      .replaceAll('$(NAMESPACE)', 'shop')
      .replaceAll('=/data/', `=${directory}/${pod}/`)
      .replaceAll(/=\/(?:secrets|tls)\//gu, `=${directory}/`);
    write(`${pod}.env`, variables);
  }

  const { status, stdout, stderr } = spawnSync('unshare', [...NAMESPACES, 'bash', SCRIPT, process.execPath, ENTRY], {
    cwd: directory,
    env: cleanEnvironment({}),
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
  });
  expect(status, stderr).toBe(0);
  for (const pod of pods) expect(stdout).toContain(`${pod} has paid\n`);
  expect(stdout).toContain(': 3 voters');
  expect(stdout.match(/^kvorum-\d .* (?:ready|alive)\b/gmu), stdout).toHaveLength(3);
});
