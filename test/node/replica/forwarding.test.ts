import { expect, test } from 'vitest';

import { FRAME, packFrame } from '../../../src/node/peers/frame-kinds.ts';
import { encodePropose } from '../../../src/node/replica/forwarding.ts';
import { GROUP } from '../../../src/raft/types.ts';
import * as fc from '../../support/property.ts';

test('large commands are forwarded without a copy, in the bytes that MessagePack gives the frame', async () => {
  const sizes = fc.array(fc.constantFrom(15, 255, 256, 4096, 65_535, 65_536), { maxLength: 20 });
  await fc.assert(
    fc.property(sizes, fc.nat(2 ** 31 - 1), fc.boolean(), (sizes, request, isTraced) => {
      const commands = sizes.map((size, at) => Buffer.alloc(size, at));
      const traces = isTraced ? [[0, 'parent'] as const] : [];
      const parts = encodePropose({ bootEpoch: 2 ** 40, request, timeoutMs: 999.5, commands, traces });

      const body = [GROUP, 2 ** 40, request, 1000, commands, ...(isTraced ? [traces] : [])];
      expect(Buffer.concat(parts).equals(Buffer.concat(packFrame(FRAME.propose, body)))).toBe(true);
      expect(commands.every((command) => command.length < 4096 || parts.includes(command))).toBe(true);
    }),
  );
});
