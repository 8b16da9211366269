/** JSON schemas of the service registry. Part of schemas.ts. */
import { Type } from 'typebox';

import { STATUSES } from '../../client/services/instance.ts';
import { count, id, nullable, revision } from './schema-fields.ts';

const name = Type.String();
const lease = id('Lease id');
const instance = Type.String({ description: 'Id of the instance' });
const status = Type.Enum([...STATUSES]);

const RegisterAnswer = Type.Object({
  name,
  instance,
  lease,
  ttlMs: count('Time to live of the lease, within which it must be renewed'),
});

const ReportAnswer = Type.Object({
  name,
  instance,
  status,
  changed: Type.Boolean({ description: 'False: nothing had changed, and nothing was written' }),
});

const DeregisterAnswer = Type.Object({
  deregistered: Type.Boolean({ description: 'False: it did not exist' }),
});

const ServiceInstance = Type.Object({
  instance,
  address: Type.String({ description: 'HOST:PORT, or a URL' }),
  version: nullable(Type.String()),
  weight: Type.Integer({ minimum: 1, description: 'Share of the requests, relative to the other instances' }),
  metadata: Type.Object({}, { additionalProperties: true }),
  status,
  note: nullable(Type.String({ description: 'Reason for the status' })),
  node: nullable(Type.String({ description: 'Id of the node or agent in whose process it runs' })),
  since: Type.Optional(
    Type.Number({
      description:
        'Time of the registration, ms since 1970; absent if it is not known, as after a registration with both a ' +
        'lease and an Idempotency-Key',
    }),
  ),
  lease: nullable(lease),
  createRevision: revision('Revision of its registration'),
  modRevision: revision('Revision of its last change'),
});

const ServiceView = Type.Object({
  name,
  revision: revision('Revision of the list'),
  instances: Type.Array(Type.Ref('#/components/schemas/ServiceInstance'), { description: 'In the order of their ids' }),
});

const ServiceList = Type.Object({
  revision: revision('Revision of the list'),
  services: Type.Array(
    Type.Object({
      name,
      instances: count('Number of registered instances'),
      passing: count('Number of passing instances'),
      statuses: Type.Object({
        passing: count('Number of passing instances'),
        warning: count('Number of instances that start or drain'),
        critical: count('Number of unhealthy instances'),
      }),
      draining: count('Number of instances with the status warning and the note draining'),
      versions: Type.Record(Type.String(), Type.Integer(), {
        description: 'Number of instances by version, up to 20 versions',
      }),
    }),
  ),
  next: nullable(Type.String({ description: 'Value of after for the next page; null on the last page' })),
});

export const SERVICE_SCHEMAS = {
  RegisterAnswer,
  ReportAnswer,
  DeregisterAnswer,
  ServiceInstance,
  ServiceView,
  ServiceList,
} as const;
