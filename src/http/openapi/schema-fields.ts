/** Common field types of the JSON schemas. */
import { Type, type TSchema } from 'typebox';

export const count = (description: string) => Type.Integer({ minimum: 0, description });
export const revision = (description: string) => Type.Integer({ minimum: 0, description });
export const nullable = <T extends TSchema>(schema: T) => Type.Union([schema, Type.Null()]);
export const id = (description: string) => Type.String({ pattern: '^[0-9]+$', description });

export const leasePrincipal = Type.Optional(
  Type.String({
    description: 'Principal that created the lease; absent without an access policy, and for full access',
  }),
);
