/** Peers that the peer port refuses, in the audit log. */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { generateKeyPair } from '@libp2p/crypto/keys';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../../src/index.ts';
import { accessOf } from '../../../src/api/access.ts';
import { auditOf } from '../../../src/api/audit.ts';
import { parseAccessToken } from '../../../src/transport/handshake/access-token.ts';
import { createJoinToken, parseJoinToken } from '../../../src/transport/handshake/join-token.ts';
import { agentKeyOf } from '../../../src/transport/handshake/proof.ts';
import { createLibp2pTransport } from '../../../src/transport/libp2p/libp2p-transport.ts';
import { memberId } from '../../../src/transport/libp2p/peer-id.ts';
import { PROTOCOL_RANGE } from '../../../src/transport/handshake/protocol-range.ts';
import type { Credential } from '../../../src/transport/types.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const SECRET = 'a secret of sixteen bytes or more';
const OTHER = 'the secret of another cluster';

const directory = suiteDirectory();
let node: EmbeddedNode;

beforeAll(async () => {
  const auditLog = path.join(directory, 'audit.log');
  node = await startNode({ dataDir: directory, secret: SECRET, listen: '127.0.0.1:0', auditLog });
  await accessOf(node)!.apply({ enforce: true, principals: { orders: {} } });
});
afterAll(() => node.close({ drainTimeoutMs: 0 }));

async function linesOf(calls: readonly string[]): Promise<unknown[]> {
  await auditOf(node)!.flushed();
  return readFileSync(path.join(directory, 'audit.log'), { encoding: 'utf8', flag: 'a+' })
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as { readonly call: string })
    .filter(({ call }) => calls.includes(call));
}

/** Dials the node until it refuses the peer, and returns the code that the peer gets. */
async function dial(credential: Credential, extra: object): Promise<string> {
  const privateKey = await generateKeyPair('Ed25519');
  const peerId = peerIdFromPrivateKey(privateKey);
  const facts = { clusterId: null, id: memberId(peerId), name: 'n9', peerId: peerId.toString(), address: '' };
  const refused = Promise.withResolvers<string>();
  const transport = await createLibp2pTransport({
    privateKey,
    listen: null,
    credential: () => credential,
    wallTime: Date.now,
    handlers: {
      hello: () => ({
        ...facts,
        bootEpoch: 1,
        http: '',
        pid: 1,
        protocol: PROTOCOL_RANGE[0],
        extra: { ...extra },
      }),
      admit: () => ({ ok: true }),
      frame: () => undefined,
      peer: (event) => {
        if (event.type === 'refused') refused.resolve(event.code);
      },
    },
  });
  try {
    transport.connect(node.address);
    return await refused.promise;
  } finally {
    await transport.close();
  }
}

const asVoter = { join: 'voter', role: 'voter' };

function joinToken(secret: string, expiresMs: number): Credential {
  const { clusterId } = node.cluster();
  return {
    token: parseJoinToken(createJoinToken({ secret, clusterId, expiresMs, role: null, nonce: new Uint8Array(16) })),
  };
}

test.each([
  ['a wrong secret', () => ({ secret: OTHER }), 'ERR_WRONG_SECRET', {}],
  ['a join token of another secret', () => joinToken(OTHER, Date.now() + 60_000), 'ERR_BAD_TOKEN', {}],
  ['an expired join token', () => joinToken(SECRET, 1), 'ERR_BAD_TOKEN', {}],
  ['the key of an agent, as a voter', () => ({ agentKey: agentKeyOf(SECRET) }), 'ERR_FORBIDDEN', { name: 'n9' }],
] as const)('%s leaves a line with the address', async (_, credential, code, facts) => {
  const before = await linesOf(['connect']);
  expect(await dial(credential(), asVoter)).toBe(code);
  const [line, ...others] = (await linesOf(['connect'])).slice(before.length);
  const caller = { principal: null, tokenId: null, address: '127.0.0.1' };
  expect(line).toEqual({
    time: expect.any(String),
    node: 'n1',
    call: 'connect',
    outcome: code,
    reason: expect.any(String),
    ...caller,
    ...facts,
  });
  // The peer may have dialled again meanwhile.
  for (const other of others) expect(other).toMatchObject({ outcome: code });
});

test('a client with a revoked token leaves a line with its principal', async () => {
  const { token, id } = await accessOf(node)!.createToken('orders');
  await accessOf(node)!.revoke(id);
  const before = await linesOf(['connect']);
  expect(await dial({ accessToken: parseAccessToken(token)! }, { client: true })).toBe('ERR_FORBIDDEN');
  const [line] = (await linesOf(['connect'])).slice(before.length);
  const caller = { principal: 'orders', tokenId: id, address: '127.0.0.1', client: 'n9' };
  expect(line).toMatchObject({ ...caller, outcome: 'ERR_FORBIDDEN', reason: `the token ${id} of orders was revoked` });
});
