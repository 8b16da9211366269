/** The types of results, inputs and messages say what JSON makes of them. */
import { expect, expectTypeOf, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import type { AsJson, Flow, Run, Service, StepOptions } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

interface Order {
  readonly id: string;
  readonly items: readonly { name: string; note?: string }[];
}

interface Dated {
  readonly at: Date;
}

interface Tree {
  at: Date | null;
  children: Tree[];
}

class Price {
  cents = 1;
  format(): string {
    return String(this.cents);
  }
}

test('JSON values keep their types, and other values get those of their JSON', () => {
  expectTypeOf<AsJson<Order>>().toEqualTypeOf<Order>();
  expectTypeOf<AsJson<'a' | 1 | null | undefined>>().toEqualTypeOf<'a' | 1 | null | undefined>();
  expectTypeOf<AsJson<unknown>>().toBeUnknown();
  expectTypeOf<AsJson<void>>().toBeVoid();
  expectTypeOf<AsJson<never>>().toBeNever();
  expectTypeOf<AsJson<Date | URL | Temporal.Instant>>().toEqualTypeOf<string>();
  expectTypeOf<AsJson<readonly [Date, number]>>().toEqualTypeOf<readonly [string, number]>();
  expectTypeOf<AsJson<Tree>['children'][0]['at']>().toEqualTypeOf<string | null>();
  expectTypeOf<AsJson<Record<string, Date>>>().toEqualTypeOf<Record<string, string>>();
  expectTypeOf<AsJson<Price>>().toEqualTypeOf<{ cents: number }>();
  expectTypeOf<AsJson<{ ids: Set<1>; pdf: Buffer; n: 1 }>>().toEqualTypeOf<{ ids: unknown; pdf: unknown; n: 1 }>();
});

function step<T>(run: Run, work: () => T, options?: StepOptions<AsJson<T>>): Promise<AsJson<T>> {
  return run.step('wrapped', work, options);
}

function declare<I, O>(orders: Service, flow: Flow<I, O>, work: (run: Run<I>, input: AsJson<I>) => O): void {
  orders.flow(flow, work);
}

test('a Date is a string in the types and in the values of a flow', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const orders = simService(cluster, 'orders');
  const at = new Date(0);
  const echo: Flow<Dated, Date> = { name: 'echo' };
  declare(orders, echo, (_, input) => new Date(input.at satisfies string));
  // @ts-expect-error The function would get a string.
  orders.flow('wrong', (_, input: Dated) => input.at);
  const plain = orders.flow('plain', (_: Run, order: Order) => order.id);
  expectTypeOf(plain).toEqualTypeOf<Flow<Order, string>>();
  const flow = orders.flow('order', async (run) => {
    const texts: string[] = [
      await run.step('step', () => at, { undo: ({ result }) => result satisfies string | undefined }),
      await step(run, () => at),
      await run.child(echo, 'child', { at }),
      (await run.waitFor('paid', { schema: z.coerce.date() }))!.data,
    ];
    return { texts, at };
  });
  await cluster.run(orders.start());
  await cluster.run(orders.send(flow, '1', 'paid', at));
  const result = await cluster.run(orders.execute(flow, '1'));
  expectTypeOf(result).toEqualTypeOf<{ texts: string[]; at: string }>();
  expect([...result.texts, result.at]).toEqual(Array.from({ length: 5 }, () => at.toISOString()));
  await cluster.run(orders.close());
});
