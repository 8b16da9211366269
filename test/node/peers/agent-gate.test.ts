import { expect, test } from 'vitest';
import { AgentGate } from '../../../src/node/peers/agent-gate.ts';
import { CHANNELS, type Peer } from '../../../src/transport/types.ts';

const SECRET = { type: 'secret' } as const;

function peer(extra: Record<string, unknown>): Peer {
  const identity = { id: '1', name: 'a', address: 'a:1' };
  const rest = { clusterId: '1', peerId: 'p', bootEpoch: 1, http: '', pid: 1, protocol: 5, extra };
  return {
    ...identity,
    hello: { ...identity, ...rest },
    credential: { type: 'secret' },
    dialled: false,
    host: '127.0.0.1',
  };
}

test('Raft messages of an agent are refused and counted', () => {
  const peers = new Map([
    ['agent', peer({ role: 'agent' })],
    ['voter', peer({ role: 'voter' })],
    ['older', peer({})],
  ]);
  const gate = new AgentGate((id) => peers.get(id));
  const refused = CHANNELS.filter((channel) => !gate.passes('agent', channel, SECRET));
  expect(refused).toEqual(['raft', 'snapshot']);
  expect(gate.refused).toBe(2);
  for (const id of ['voter', 'older', 'gone']) {
    for (const channel of CHANNELS) expect(gate.passes(id, channel, SECRET), `${id} ${channel}`).toBe(true);
  }
  expect(gate.refused).toBe(2);
});

test('Raft messages of a peer with the agent key are refused, whatever its hello says', () => {
  const gate = new AgentGate(() => peer({ role: 'voter' }));
  const refused = CHANNELS.filter((channel) => !gate.passes('voter', channel, { type: 'agentKey' }));
  expect(refused).toEqual(['raft', 'snapshot', 'client']);
});
