/** Topics: typed events, declared once and shared by all services that publish or subscribe. */
import { invalidOption, KvorumError } from '../../errors.ts';
import { checkPart } from '../keys.ts';
import { checkOptions, type OptionNames } from '../options.ts';
import type { OutgoingItem } from '../types.ts';
import { compileSchema } from '../schema/event-schema.ts';
import type { CompiledSchema, EventInput, EventOutput, EventSchema } from '../schema/event-schema.ts';
import type { Retention } from './topic-list.ts';

export type { Retention };

/** Largest data of an event, as JSON in UTF-8. */
export const MAX_EVENT_BYTES = 64 * 1024;

/** Options of `topic`. */
export interface TopicOptions<Key extends string = string> {
  /**
   * Field that every event has, for example the id of the order: a string or a whole number. Events
   * with the same key are processed in order.
   */
  readonly key: Key;
  /**
   * `processed`: an event is deleted when all subscribers have processed it. `latest`: the newest
   * event of each key is kept in addition, and a new subscriber begins with these events. Default
   * `processed`.
   */
  readonly retention?: Retention | undefined;
  /**
   * Events that you have removed from the topic, although subscribers still have handlers for them.
   * Without this list, `start` of the publishing service fails with ERR_CONFIG, because those
   * handlers would wait for events that never come. The list is needed until the new version has
   * started.
   */
  readonly removed?: readonly string[] | undefined;
}

const OPTIONS: OptionNames<TopicOptions> = { key: true, retention: true, removed: true };

/** Properties that all events of a topic have in common. */
export interface TopicDefinition {
  readonly name: string;
  /** Field that contains the key. */
  readonly key: string;
  readonly retention: Retention;
  /** See `TopicOptions.removed`. */
  readonly removed?: readonly string[] | undefined;
  readonly events: ReadonlyMap<string, EventType<never, unknown>>;
}

/**
 * An event of a topic, such as `orderEvents.paid`. `Input` is the data that a publisher passes,
 * `Output` the data that a subscriber gets. They differ if the schema transforms values.
 */
export class EventType<Input = unknown, Output = Input> {
  readonly topic: TopicDefinition;
  readonly name: string;
  /** @internal */
  readonly schema: CompiledSchema;
  /** Types of the data. Never set. */
  declare readonly types?: { readonly input: (data: Input) => void; readonly output: Output };

  /** @internal Use `topic`. */
  constructor(definition: TopicDefinition, name: string, schema: CompiledSchema) {
    this.topic = definition;
    this.name = name;
    this.schema = schema;
  }

  /** Name with the topic, for example `orders.paid`. */
  get fullName(): string {
    return `${this.topic.name}.${this.name}`;
  }
}

/** The events of a topic by name. */
export type Topic<Events extends Readonly<Record<string, EventSchema>>> = {
  readonly [Name in keyof Events]: EventType<EventInput<Events[Name]>, EventOutput<Events[Name]>>;
};

/** Fields that all events have. */
type CommonField<Events extends Readonly<Record<string, EventSchema>>> = Extract<
  keyof EventInput<Events[keyof Events]>,
  string
>;

/**
 * Declares a topic: its name, its events with their schemas, and the field that orders them. One
 * service publishes a topic, any number of services subscribe.
 *
 * A new version of a schema may only add optional fields. Otherwise `start` of the publishing
 * service fails and shows the difference. It also fails if the new version lacks an event that a
 * subscriber handles.
 *
 * @example
 * export const orderEvents = topic(
 *   'orders',
 *   {
 *     placed: z.object({ order: z.string(), total: z.int() }),
 *     paid: z.object({ order: z.string() }),
 *   },
 *   { key: 'order' },
 * );
 */
export function topic<const Events extends Readonly<Record<string, EventSchema>>>(
  name: string,
  events: Events,
  options: TopicOptions<CommonField<Events>>,
): Topic<Events> {
  checkOptions('topic', options, OPTIONS);
  const { key, retention = 'processed', removed = [] } = options;
  checkPart('key', key);
  if (retention !== 'processed' && retention !== 'latest') {
    throw invalidOption('retention', "must be 'processed' or 'latest'");
  }
  if (!Array.isArray(removed) || removed.some((event) => typeof event !== 'string' || Object.hasOwn(events, event))) {
    throw invalidOption('removed', 'must be a list of events that the topic no longer has');
  }
  const types = new Map<string, EventType<never, unknown>>();
  const definition: TopicDefinition = { name: checkPart('name', name), key, retention, removed, events: types };
  for (const [event, schema] of Object.entries(events)) {
    checkPart('name of the event', event);
    types.set(event, new EventType(definition, event, compileSchema(`${name}.${event}`, schema)));
  }
  if (types.size === 0) throw new KvorumError('ERR_INVALID_ARGUMENT', `the topic ${name} has no events`);
  return Object.fromEntries(types) as Topic<Events>;
}

/**
 * Validates the data of an event and returns the item to publish. Throws ERR_INVALID_ARGUMENT if
 * the data does not match the schema or has no key, and ERR_TOO_LARGE above 64 KiB.
 *
 * The item contains the given data, not the output of the schema: subscribers apply their own
 * schema to it.
 */
export function outgoingEvent<Input>(
  type: EventType<Input, unknown>,
  data: NoInfer<Input>,
): Extract<OutgoingItem, { readonly type: 'event' }> {
  if (!(type instanceof EventType)) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'publish needs an event of a topic, such as orderEvents.paid');
  }
  const written = jsonOf(type, data);
  const bytes = Buffer.byteLength(written);
  if (bytes > MAX_EVENT_BYTES) {
    throw new KvorumError('ERR_TOO_LARGE', `${type.fullName} has ${bytes} bytes; the limit is ${MAX_EVENT_BYTES}`, {
      details: { limit: MAX_EVENT_BYTES },
    });
  }
  // A reader validates what JSON has preserved: a Date, for example, has become text.
  const read = JSON.parse(written) as unknown;
  validate(type, read, data);
  const { name, retention } = type.topic;
  const latest = retention === 'latest' ? true : undefined;
  return { type: 'event', topic: name, event: type.name, key: keyOf(type, read), data: read, latest };
}

/** `data`: before it became JSON. */
function validate(type: EventType<never, unknown>, read: unknown, data: unknown): void {
  try {
    type.schema.validate(type.fullName, read);
  } catch (error) {
    if (!isValid(type, data)) throw error;
    const reason = (error as Error).message;
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `${reason}. Events are JSON, so a Date arrives as text: use a schema such as z.coerce.date()`,
      { cause: error, details: KvorumError.is(error) ? error.details : {} },
    );
  }
}

function isValid(type: EventType<never, unknown>, data: unknown): boolean {
  try {
    type.schema.validate(type.fullName, data);
    return true;
  } catch {
    return false;
  }
}

function jsonOf(type: EventType<never, unknown>, data: unknown): string {
  let written: string | undefined;
  try {
    written = JSON.stringify(data) as string | undefined;
  } catch (error) {
    const reason = (error as Error).message;
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${type.fullName}: the data cannot be written as JSON: ${reason}`, {
      cause: error,
    });
  }
  if (written !== undefined) return written;
  throw new KvorumError('ERR_INVALID_ARGUMENT', `${type.fullName}: a ${typeof data} cannot be written as JSON`);
}

function keyOf(type: EventType<never, unknown>, data: unknown): string {
  const field = type.topic.key;
  const key = typeof data === 'object' && data !== null ? (data as Record<string, unknown>)[field] : undefined;
  if (Number.isSafeInteger(key)) return String(key);
  return checkPart(`${type.fullName}: the key ${JSON.stringify(field)}`, key);
}
