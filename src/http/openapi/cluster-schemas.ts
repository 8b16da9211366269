/** JSON schemas of the cluster and its members. Part of schemas.ts. */
import { Type } from 'typebox';

import { count, id, nullable, revision } from './schema-fields.ts';

export const Member = Type.Object({
  id: id('Member id'),
  name: Type.String(),
  peerId: Type.String(),
  role: Type.Enum(['voter', 'learner', 'agent']),
  addresses: Type.Array(Type.String()),
  http: nullable(
    Type.String({
      description: 'URL under which clients reach its HTTP API; null if only clients on its own machine do',
    }),
  ),
  https: Type.Optional(Type.String({ description: 'URL for clients that use TLS; absent if this node knows none' })),
  pid: nullable(Type.Integer()),
  health: Type.Enum(['alive', 'suspect', 'unreachable'], {
    description:
      'As this node sees it. suspect: has not answered recently; unreachable: has left, or was declared dead',
  }),
  matchIndex: nullable(
    Type.Integer({ description: 'Last position in its log; known on the leader, and of the node itself' }),
  ),
  appliedIndex: nullable(
    Type.Integer({
      description:
        'Last applied position. Other members report it, like startedMs and roundTripMs, only while somebody reads /v1/stats',
    }),
  ),
  metadata: nullable(
    Type.Record(Type.String(), Type.String(), { description: 'Properties that its operator has set; null for none' }),
  ),
  incarnation: nullable(
    Type.Integer({ description: 'Grows with each start, and when it refutes a suspicion; null: not known yet' }),
  ),
  version: Type.Optional(
    nullable(Type.String({ description: 'Version of its software; null: not reported, or not connected yet' })),
  ),
  featureLevel: Type.Optional(
    nullable(
      Type.Integer({ description: 'Highest feature level that its software supports; null: not connected yet' }),
    ),
  ),
  protocols: Type.Optional(
    nullable(
      Type.Array(Type.Integer(), {
        minItems: 2,
        maxItems: 2,
        description: 'Oldest and newest supported version of the peer protocol; null: not connected yet',
      }),
    ),
  ),
  startedMs: Type.Optional(
    nullable(Type.Integer({ description: 'Start of its process, milliseconds since the epoch; null: not reported' })),
  ),
  roundTripMs: Type.Optional(
    nullable(Type.Number({ description: 'Network round trip to the leader; null on the leader, or not reported' })),
  ),
  sickness: Type.Optional(
    Type.Enum(['disk', 'processor', 'network'], {
      description: 'Why another voter would lead much better; absent for a healthy member, and known only to voters',
    }),
  ),
  isSpare: Type.Optional(
    Type.Boolean({ description: 'With --voters: a learner that gets a vote when a voter is lost' }),
  ),
  isGone: Type.Optional(
    Type.Boolean({ description: 'With --voters: a learner that has left or is silent, and will be removed' }),
  ),
});

export const MemberList = Type.Object({
  members: Type.Array(Type.Ref('#/components/schemas/Member')),
});

export const Cluster = Type.Object({
  clusterId: Type.String({ pattern: '^[0-9]*$', description: 'Empty until the node has joined its cluster' }),
  lineId: Type.Optional(
    Type.String({
      pattern: '^[0-9]+$',
      description: 'Id of the cluster before its first resumption; absent without one',
    }),
  ),
  isRestored: Type.Optional(
    Type.Boolean({
      description:
        'True after a restore, recovery, resumption or import; false if the cluster began empty. Absent until the node has joined',
    }),
  ),
  name: Type.String({ description: 'Name of the node that answers' }),
  leader: nullable(Type.String({ description: 'Name of the leader that this node knows' })),
  term: Type.Integer(),
  revision: revision('Last revision that this node has applied'),
  members: Type.Array(Type.Ref('#/components/schemas/Member')),
  featureLevel: Type.Optional(
    Type.Integer({ description: 'Of the cluster; raised by finishing an upgrade. Absent until the node has joined' }),
  ),
  leaderSinceMs: Type.Optional(
    nullable(Type.Integer({ description: 'Begin of the leadership, milliseconds since the epoch; null: no leader' })),
  ),
  clockMs: Type.Optional(Type.Integer({ description: 'Clock of the cluster, milliseconds since the epoch' })),
  wantedVoters: Type.Optional(
    Type.Integer({ description: 'Number of voters that the leader keeps; absent until all members have --voters' }),
  ),
});

export const UpgradeAnswer = Type.Object({
  featureLevel: Type.Integer({ description: 'Feature level of the cluster now' }),
  changed: Type.Boolean({ description: 'False: the upgrade was finished before' }),
});

export const TransferAnswer = Type.Object({
  leader: nullable(Type.String({ description: 'Name of the leader now' })),
});

export const MemberAnswer = Type.Object({
  id: id('Member id'),
  name: Type.String(),
  role: Type.Enum(['voter', 'learner'], { description: 'Role of the member now' }),
});

export const RemovedAnswer = Type.Object({
  removed: Type.Boolean({ description: 'False: there was no such member' }),
});

export const JoinToken = Type.Object({
  token: Type.String({ description: 'Any node that has the token can join until it expires' }),
  expiresMs: count('Expiry: milliseconds since the epoch, by the clock of the cluster'),
});
