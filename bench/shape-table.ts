/** Shapes of load. A shape is a fixed amount of work, so that CPU times can be compared. */

/** Work of one run. `etcd-load/shape` and `shape-load.ts` send it, each through its own client. */
export interface Shape {
  readonly name: string;
  /** `update` is a conditional put. `lease` grants a lease, puts a key with it, and revokes it. */
  readonly op: 'put' | 'update' | 'lease' | 'get' | 'list' | 'count';
  /** A key is this prefix with six digits. */
  readonly prefix: string;
  /** Number of keys: writes use them in turn, and reads expect all of them. */
  readonly keys: number;
  readonly valueBytes: number;
  readonly calls: number;
  /** Callers of a closed loop. A shape has either `callers` or `rate`. */
  readonly callers?: number;
  /** Calls a second of an open loop, at random times. */
  readonly rate?: number;
  /** Keys of a list. Without a limit, the list has all keys. */
  readonly limit?: number;
  /** Watchers of the prefix. Each watcher gets every put, with the previous value. */
  readonly watchers?: number;
}

export interface ShapeResult {
  /** Calls that have failed or read the wrong number of keys, and watchers that missed events. */
  readonly failed: number;
  readonly firstError: string | null;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/** Shapes that a user has chosen, and sizes that replace those of the table. */
export interface ShapeChoice {
  readonly names?: readonly string[] | undefined;
  readonly valueBytes?: number | undefined;
  readonly keys?: number | undefined;
  readonly watchers?: number | undefined;
}

export interface ShapePlan {
  /** Writes the keys of the reading shapes, before all shapes. */
  readonly fill: Shape;
  readonly shapes: readonly Shape[];
}

const KIB = 1024;
const MIB = 1024 * KIB;
/** Largest value. etcd refuses requests above 1.5 MiB. */
const MAX_VALUE_BYTES = MIB;
/** Values that one run writes. etcd keeps every revision, and refuses writes above 2 GiB. */
const MAX_RUN_BYTES = 64 * MIB;
/** Values that the reading shapes read. One answer of a list has all of them. */
const MAX_STORED_BYTES = 256 * MIB;

const STORED = { prefix: 'list/', keys: 10_000, valueBytes: 2 * KIB };

export const SHAPES: readonly Shape[] = [
  { name: 'put-256', op: 'put', prefix: 'small/', keys: 10_000, valueBytes: 256, calls: 15_000, callers: 64 },
  { name: 'put-8k', op: 'put', prefix: 'medium/', keys: 1000, valueBytes: 8 * KIB, calls: 4000, callers: 32 },
  { name: 'put-128k', op: 'put', prefix: 'large/', keys: 50, valueBytes: 128 * KIB, calls: 400, callers: 8 },
  { name: 'put-900k', op: 'put', prefix: 'huge/', keys: 10, valueBytes: 900 * KIB, calls: 50, callers: 2 },
  { name: 'update', op: 'update', prefix: 'update/', keys: 4000, valueBytes: 2 * KIB, calls: 4000, callers: 32 },
  { name: 'lease', op: 'lease', prefix: 'leased/', keys: 1500, valueBytes: 1, calls: 1500, callers: 32 },
  { name: 'get', op: 'get', ...STORED, calls: 15_000, callers: 32 },
  { name: 'list-500', op: 'list', ...STORED, calls: 200, callers: 4, limit: 500 },
  { name: 'list-10000', op: 'list', ...STORED, calls: 12, callers: 2 },
  { name: 'count', op: 'count', ...STORED, calls: 600, callers: 4 },
  {
    name: 'watch-100',
    op: 'put',
    prefix: 'watched/',
    keys: 100,
    valueBytes: KIB,
    calls: 1000,
    callers: 8,
    watchers: 100,
  },
  { name: 'rate-200', op: 'put', prefix: 'rate/', keys: 1000, valueBytes: KIB, calls: 1600, rate: 200 },
  { name: 'rate-1000', op: 'put', prefix: 'rate/', keys: 1000, valueBytes: KIB, calls: 8000, rate: 1000 },
];

/** Returns the work for a choice. Throws if the choice cannot be measured. */
export function planShapes(choice: ShapeChoice): ShapePlan {
  if ((choice.valueBytes ?? 0) > MAX_VALUE_BYTES) {
    throw new Error(`values of ${choice.valueBytes} bytes are too large for a shape: use a --size of at most 1MiB`);
  }
  const shapes = (choice.names?.map(shapeNamed) ?? SHAPES).map((shape) => resize(shape, choice));
  if (choice.watchers !== undefined && shapes.every(({ watchers }) => watchers === undefined)) {
    throw new Error('none of the chosen shapes has watchers: leave out --watchers, or choose watch-100');
  }
  const { prefix, keys, valueBytes } = shapes.find(isReading) ?? STORED;
  if (keys * valueBytes > MAX_STORED_BYTES) {
    throw new Error(
      `${keys} keys of ${valueBytes} bytes exceed the ${MAX_STORED_BYTES / MIB} MiB of the reading shapes: ` +
        'use fewer --keys or a smaller --size',
    );
  }
  return { fill: { name: 'fill', op: 'put', prefix, keys, valueBytes, calls: keys, callers: 64 }, shapes };
}

function shapeNamed(name: string): Shape {
  const shape = SHAPES.find((each) => each.name === name);
  if (shape === undefined)
    throw new Error(`unknown shape "${name}": use ${SHAPES.map((each) => each.name).join(', ')}`);
  return shape;
}

function isReading({ prefix }: Shape): boolean {
  return prefix === STORED.prefix;
}

function resize(shape: Shape, choice: ShapeChoice): Shape {
  const { valueBytes = shape.valueBytes, keys = shape.keys } = choice;
  const calls = isReading(shape) ? shape.calls : Math.min(shape.calls, Math.floor(MAX_RUN_BYTES / valueBytes));
  const resized = { ...shape, valueBytes, keys, calls };
  return shape.watchers === undefined ? resized : { ...resized, watchers: choice.watchers ?? shape.watchers };
}
