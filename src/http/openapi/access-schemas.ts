/** JSON schemas of the calls for access control. Part of schemas.ts. */
import { Type } from 'typebox';

import { KEY_ACCESS } from '../../machine/access/key-roles.ts';
import { ROLES } from '../../machine/access/policy.ts';
import { count, nullable, revision } from './schema-fields.ts';

const prefixes = (description: string) => Type.Optional(Type.Array(Type.String(), { description, maxItems: 100 }));

const AccessRules = Type.Object({
  read: prefixes('Beginnings of keys and names that the principal may read'),
  write: prefixes('Beginnings of keys and names that it may read and write'),
  roles: Type.Optional(Type.Array(Type.Union(ROLES.map((role) => Type.Literal(role))))),
  keyRoles: Type.Optional(Type.Array(Type.String(), { description: 'Names of key roles', maxItems: 100 })),
  rate: Type.Optional(count('Requests a second that each member takes from the principal')),
});

const policyKey = Type.Union([Type.String(), Type.Object({ hex: Type.String() })]);

const KeyPermission = Type.Object(
  {
    access: Type.Union(KEY_ACCESS.map((access) => Type.Literal(access))),
    key: policyKey,
    end: Type.Optional(nullable(policyKey)),
  },
  { description: 'Access to one key, or to the keys from `key` up to `end`; `end` null: up to the last key' },
);

const AccessPolicy = Type.Object(
  {
    enforce: Type.Optional(Type.Boolean({ description: 'False (default): refusals are only counted' })),
    open: Type.Optional(Type.Boolean({ description: 'True: every caller may do everything, and change the policy' })),
    principals: Type.Record(Type.String(), AccessRules),
    keyRoles: Type.Optional(Type.Record(Type.String(), Type.Array(KeyPermission))),
  },
  { description: 'Which principal may do what' },
);

const principal = Type.String({ description: 'Name in the policy' });

export const ACCESS_SCHEMAS = {
  AccessPolicy,
  AccessAnswer: Type.Object({
    policy: nullable(AccessPolicy),
    revision: revision('Revision of the last change; 0 without a policy'),
    refusals: Type.Array(Type.Object({ principal, reason: Type.String(), count: count('Calls on this node') }), {
      description: 'Calls that the policy does not allow, as this node has counted them since the last change',
    }),
    oldSecret: Type.Array(Type.Object({ principal, lastUsedMs: Type.Number({ description: 'ms since the epoch' }) }), {
      description: 'Last uses of tokens that end when the old secret is deleted, in the last 8 days on this node',
    }),
  }),
  AccessTokenRequest: Type.Object({
    name: principal,
    ttl: Type.Optional(Type.String({ description: 'Duration such as 90d (default), at most 366d' })),
  }),
  AccessToken: Type.Object({
    token: Type.String({ description: 'Bearer token. Stored nowhere' }),
    id: Type.String({ description: 'For revoking the token' }),
    expiresMs: count('Expiry: milliseconds since the epoch'),
  }),
  AccessRevoked: Type.Object({ id: Type.String() }),
  AccessCaller: Type.Object({
    principal: nullable(principal),
    tokenId: nullable(Type.String()),
    enforce: Type.Boolean(),
    rules: nullable(AccessRules),
  }),
};
