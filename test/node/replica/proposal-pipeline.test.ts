/** Tests proposals that other nodes forward to the leader. */
import { expect, test } from 'vitest';

import { encodeProposal } from '../../../src/machine/command.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import { NO_COST } from '../../../src/node/replica/pacing/command-cost.ts';
import { ProposalPipeline, type ProposalPipelineOptions } from '../../../src/node/replica/proposal-pipeline.ts';
import type { Proposal } from '../../../src/node/replica/proposals.ts';
import { MemoryTracer } from '../../support/memory-tracer.ts';

test('each traced command of a frame gets the span of its caller, and each trace is read once', () => {
  const tracer = new MemoryTracer();
  const added: Proposal[] = [];
  const pipeline = new ProposalPipeline({
    syncMs: () => 0,
    env: realEnvironment,
    id: 'n1',
    bootEpoch: 1,
    tracer,
    core: { roundTripMs: () => 0 },
    costOf: () => NO_COST,
    proposals: { add: (proposal: Proposal) => added.push(proposal) },
  } as unknown as ProposalPipelineOptions);
  const operation = { type: 'compact', revision: 1 } as const;
  const command = encodeProposal({
    version: 1,
    group: 1,
    time: 0,
    principal: null,
    authRevision: 0,
    once: null,
    operation,
  });
  const traceId = (at: number): string => (at + 1).toString(16).padStart(32, '0');
  let reads = 0;
  // Every second command has a trace.
  const traces = Array.from({ length: 2048 }, (_, i) => {
    const trace: readonly [number, string] = [2 * i, `00-${traceId(2 * i)}-00000000000000ff-01`];
    return new Proxy(trace, {
      get: (target, field) => {
        if (field === '0') reads++;
        return Reflect.get(target, field) as unknown;
      },
    });
  });
  const commands = Array.from({ length: 4096 }, () => command);
  pipeline.proposeFrame('n2', { bootEpoch: 1, request: 1, timeoutMs: 1000, commands, traces }, true);
  expect(added.map(({ span }) => span?.spanContext().traceId)).toEqual(
    commands.map((_, at) => (at % 2 === 0 ? traceId(at) : undefined)),
  );
  expect(reads).toBe(traces.length);
});
