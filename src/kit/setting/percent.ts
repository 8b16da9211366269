/** Schema for gradual roll-outs: a percentage of the users. */
import { shardOfKey } from '../../base/key-hash.ts';
import type { SchemaResult, StandardSchema } from '../../client/index.ts';
import { invalidOption } from '../../errors.ts';

/** Number of groups of users: enough for steps of 0.0001 %. */
const GROUPS = 2 ** 20;

const MESSAGE = 'must be a number from 0 to 100';

/**
 * Percentage of the users for whom a feature is enabled. The groups of different settings are
 * independent of each other.
 */
export class Percentage {
  readonly value: number;
  /** Name of the setting, and path of the percentage in its value. */
  #name = '';

  constructor(value: number) {
    this.value = value;
  }

  /**
   * Whether the feature is enabled for this user. A user keeps the feature when the percentage
   * grows, on every instance. Throws ERR_INVALID_ARGUMENT without a user.
   */
  isEnabledFor(user: string | number): boolean {
    if (user === '' || (typeof user !== 'string' && typeof user !== 'number')) {
      throw invalidOption('user', 'must be the id of a user: a number, or text');
    }
    return shardOfKey(JSON.stringify([this.#name, String(user)]), GROUPS) * 100 < this.value * GROUPS;
  }

  /** Returns the number, which is what a setting stores. */
  toJSON(): number {
    return this.value;
  }

  /** @internal Otherwise `console.log` would print the method `name` as the name of the class. */
  [Symbol.for('nodejs.util.inspect.custom')](): string {
    return `${this.value} %`;
  }

  /** Names all percentages in the value of a setting, so that each has its own groups. */
  static name(value: unknown, name: string): void {
    if (value instanceof Percentage) value.#name = name;
    else if (Array.isArray(value) || isPlainObject(value)) {
      for (const [member, inner] of Object.entries(value)) Percentage.name(inner, `${name}/${member}`);
    }
  }
}

function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}

/** A Standard Schema that can also be a member of `z.object`. */
export interface PercentSchema extends StandardSchema<number | Percentage, Percentage> {
  /** What `z.object` needs of a member. */
  readonly _zod: {
    readonly def: { readonly type: 'custom' };
    readonly traits: ReadonlySet<string>;
    readonly bag: object;
    readonly input: number | Percentage;
    readonly output: Percentage;
    run(payload: ZodPayload): ZodPayload;
    toJSONSchema(): object;
  };
}

interface ZodPayload {
  value: unknown;
  readonly issues: unknown[];
}

/**
 * Schema of a percentage from 0 to 100, for a gradual roll-out. Stored as a number. Stands alone,
 * or as a member of `z.object` (Zod 4). It has none of Zod's methods, since Kvorum does not load
 * Zod. Instead of `.optional()`, write `z.object({ beta: percent() }).partial({ beta: true })`.
 *
 * @example
 * const express = orders.setting('express', percent(), 0);
 * if (express.value.isEnabledFor(user.id)) …
 */
export function percent(): PercentSchema {
  const validate = (value: unknown): SchemaResult<Percentage> => {
    const given = value instanceof Percentage ? value.value : value;
    const isValid = typeof given === 'number' && given >= 0 && given <= 100;
    return isValid ? { value: new Percentage(given) } : { issues: [{ message: MESSAGE }] };
  };
  const jsonSchema = (): object => ({ type: 'number', minimum: 0, maximum: 100 });
  const standard = { version: 1, vendor: 'kvorum', validate, jsonSchema: { input: jsonSchema } } as const;
  const internals = {
    def: { type: 'custom' },
    traits: new Set(['$ZodType']),
    bag: {},
    run(payload: ZodPayload): ZodPayload {
      const result = validate(payload.value);
      if (result.issues === undefined) payload.value = result.value;
      else payload.issues.push({ code: 'custom', message: MESSAGE, input: payload.value, path: [] });
      return payload;
    },
    toJSONSchema: jsonSchema,
  };
  return {
    '~standard': standard,
    // The types of input and output have no value.
    _zod: internals as unknown as PercentSchema['_zod'],
  };
}
