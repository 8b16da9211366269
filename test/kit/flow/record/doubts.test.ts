import { expect, onTestFinished, test, vi } from 'vitest';

import { reportDoubt } from '../../../../src/kit/flow/record/doubts.ts';
import type { KitContext } from '../../../../src/kit/types.ts';

test('the warning of a late copy says that nothing is lost, and what to check', () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const context = { environment: {}, metrics: { doubts: { inc: () => undefined } }, service: 'shop' };
  reportDoubt(context as unknown as KitContext, 'late_copy', { flow: 'pay', id: '42' });
  expect(warn).toHaveBeenCalledExactlyOnceWith(
    expect.stringMatching(/the run "42" .*Nothing is lost.*continues automatically.*check the load of the database/u),
    { type: 'KvorumWarning', code: 'KVORUM_LATE_COPY' },
  );
});
