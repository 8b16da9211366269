/** JSON schemas of the answers of the DHT. */
import { Type } from 'typebox';

import { count, id, nullable } from './schema-fields.ts';

const position = (description: string) => Type.String({ pattern: '^[0-9a-f]{64}$', description });
const addresses = Type.Array(Type.String({ description: 'HOST:PORT of the peer port' }));
const ms = (description: string) => Type.Number({ minimum: 0, description });

export const DhtPeer = Type.Object({
  id: nullable(id('Id of the node; null for a peer id that no node can have')),
  peerId: Type.String({ description: 'libp2p peer id' }),
  name: Type.String(),
  addresses,
  position: position('SHA-256 of its peer id'),
});

export const DhtStep = Type.Object(
  {
    step: Type.Integer({ minimum: 1, description: 'In the order in which requests ended' }),
    path: count('Which of the disjoint paths'),
    peer: Type.Ref('#/components/schemas/DhtPeer'),
    distance: Type.Integer({
      minimum: -1,
      maximum: 255,
      description: 'Highest bit in which it differs from the target',
    }),
    asked: Type.Enum(['Ping', 'FindNode', 'FindRecords', 'Store']),
    outcome: Type.Enum(['answered', 'timeout', 'failed', 'refused']),
    contacts: count('Number of contacts that the peer returned'),
    fresh: count('Number of these contacts that were new to the path'),
    records: count('Number of records that the peer returned'),
    rttMs: ms('Duration of the request'),
  },
  { description: 'One request' },
);

const searchFields = {
  target: position('SHA-256 of the name that was looked for'),
  outcome: Type.Enum(['complete', 'exhausted', 'deadline', 'alone'], {
    description:
      'complete: the closest nodes have answered; exhausted, deadline: the search ended before that; alone: no node answered',
  }),
  cost: Type.Object({
    requests: count('Number of requests'),
    failures: count('Number of requests without an answer'),
    hops: count('Number of hops to the closest node; 0: no node answered'),
    elapsedMs: ms('Duration of the whole search'),
  }),
  closest: Type.Array(Type.Ref('#/components/schemas/DhtPeer'), {
    description: 'Up to 20 that answered, closest first',
  }),
  steps: Type.Optional(Type.Array(Type.Ref('#/components/schemas/DhtStep'), { description: 'Only with trace' })),
};

export const DhtSearch = Type.Object(searchFields, { description: 'Result and cost of a search' });

const dhtRecordFields = {
  value: Type.String({ description: 'In the encoding of encoding' }),
  encoding: Type.Enum(['utf8', 'base64'], { description: 'utf8 whenever the value is valid UTF-8' }),
  seq: count('Sequence number: the record with the highest wins'),
  notAfterMs: count('Expiry: milliseconds since the epoch'),
  node: id('Node that signed the record'),
  peerId: Type.String({ description: 'libp2p peer id of that node' }),
};

export const DhtValue = Type.Object({ key: Type.String(), ...dhtRecordFields, ...searchFields });

export const DhtPutAnswer = Type.Object({
  key: Type.String(),
  seq: count('Sequence number of the value'),
  stored: count('Number of nodes that store the value. 0: a newer value exists'),
  refused: Type.Object(
    {},
    { additionalProperties: true, description: 'Number of nodes that refused the value, by reason' },
  ),
  ...searchFields,
});

export const DhtProviders = Type.Object({
  name: Type.String(),
  providers: Type.Array(Type.Object(dhtRecordFields)),
  ...searchFields,
});

export const DhtLookup = Type.Object({ key: Type.String(), ...searchFields });

export const DhtNode = Type.Object({
  node: Type.Object({
    id: id('Member id'),
    name: Type.String(),
    role: Type.Enum(['voter', 'learner', 'agent']),
    addresses,
    http: nullable(Type.String({ description: 'URL of its HTTP API' })),
  }),
  ...searchFields,
});
