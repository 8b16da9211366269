/** The part of the call table that the client loads: the groups that have regular calls. */
import type { GroupSpecs } from './call-spec.ts';

const LEASE = { id: 'text', ttlMs: 'number' } as const;
const GRANT = { name: 'text', token: 'number', lease: 'text', ttlMs: 'number' } as const;
const COUNTER = { name: 'text', value: 'number' } as const;

export const ROUTED_GROUPS = {
  leases: {
    grant: {
      number: 32,
      takes: [],
      options: 'grant',
      http: 'POST /v1/leases',
      returns: LEASE,
    },
    renew: {
      number: 33,
      takes: ['lease'],
      options: 'renew',
      isPriority: true,
      http: 'POST /v1/leases/{id}/renew',
      returns: LEASE,
    },
    revoke: {
      number: 34,
      takes: ['lease'],
      options: 'mutation',
      isPriority: true,
      http: 'DELETE /v1/leases/{id}',
      returns: { deleted: 'number' },
    },
    get: { number: 35, takes: ['lease'], options: 'state' },
    list: { number: 36, takes: [], options: 'leaseList' },
  },
  locks: {
    acquire: {
      number: 48,
      takes: ['name'],
      options: 'lock',
      kind: 'waits',
      http: 'POST /v1/locks/{name}/acquire',
      returns: GRANT,
    },
    renew: {
      number: 49,
      takes: ['name', 'holder'],
      options: 'call',
      isPriority: true,
      http: 'POST /v1/locks/{name}/renew',
      returns: { ttlMs: 'number' },
    },
    release: {
      number: 50,
      takes: ['name', 'holder'],
      options: 'mutation',
      isPriority: true,
      http: 'POST /v1/locks/{name}/release',
      returns: { released: 'flag' },
    },
    get: {
      number: 51,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/locks/{name}',
      returns: { name: 'text', kind: 'text', limit: 'number', holders: 'list', queue: 'list' },
    },
    list: { number: 52, takes: [], options: 'lockList' },
    break: {
      number: 53,
      takes: ['name'],
      options: 'mutation',
      http: 'DELETE /v1/locks/{name}',
      returns: { broken: 'number' },
    },
    breakHolder: {
      number: 54,
      takes: ['name', 'holderToken'],
      options: 'mutation',
      http: 'DELETE /v1/locks/{name}',
      returns: { broken: 'number' },
    },
  },
  elections: {
    campaign: {
      number: 64,
      takes: ['name'],
      options: 'campaign',
      kind: 'waits',
      http: 'POST /v1/elections/{name}/campaign',
      returns: GRANT,
    },
    proclaim: {
      number: 65,
      takes: ['name', 'proclamation'],
      options: 'mutation',
      http: 'POST /v1/elections/{name}/proclaim',
      returns: {},
    },
    resign: {
      number: 66,
      takes: ['name', 'holderToken'],
      options: 'mutation',
      isPriority: true,
      http: 'POST /v1/elections/{name}/resign',
      returns: { resigned: 'flag' },
    },
    get: {
      number: 67,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/elections/{name}',
      returns: { name: 'text', leader: { lease: 'text', owner: 'json' }, value: 'textOrNull', token: 'numberOrNull' },
    },
    observe: { number: 68, takes: ['name'], options: 'call', kind: 'streams' },
  },
  barriers: {
    enter: {
      number: 80,
      takes: ['name'],
      options: 'enter',
      kind: 'waits',
      http: 'POST /v1/barriers/{name}/enter',
      returns: GRANT,
    },
    get: {
      number: 81,
      takes: ['name'],
      options: 'call',
      http: 'GET /v1/barriers/{name}',
      returns: { name: 'text', parties: 'number', entered: 'number' },
    },
  },
  counters: {
    add: {
      number: 96,
      takes: ['name', 'delta'],
      options: 'mutation',
      http: 'POST /v1/counters/{name}/add',
      returns: COUNTER,
    },
    get: {
      number: 97,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/counters/{name}',
      returns: COUNTER,
    },
    delete: {
      number: 98,
      takes: ['name'],
      options: 'mutation',
      http: 'DELETE /v1/counters/{name}',
      returns: { deleted: 'flag' },
    },
  },
} as const satisfies GroupSpecs<'leases' | 'locks' | 'elections' | 'barriers' | 'counters'>;
