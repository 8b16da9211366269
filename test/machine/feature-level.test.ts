import { describe, expect, it } from 'vitest';
import { decodeCommand, faultOfCommand } from '../../src/machine/command.ts';
import { FEATURE_LEVEL, FIRST_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { encodeMeta, decodeMeta, metaKey } from '../../src/machine/meta.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import { Driver, command, entry, start } from './harness.ts';

describe('the feature level', () => {
  it('begins at that of the first release, with any version', () => {
    expect(FEATURE_LEVEL).toBeGreaterThan(FIRST_FEATURE_LEVEL);
    expect(start(new MemoryView()).featureLevel).toBe(2);
  });

  it('is raised by an upgrade, never lowered, and survives a restart', () => {
    const d = new Driver();
    const before = d.machine.digest();
    expect(d.do({ type: 'upgrade', level: 2 })).toMatchObject({ ok: true, featureLevel: 2 });
    expect(d.do({ type: 'upgrade', level: 3 })).toEqual({ ok: true, type: 'upgraded', revision: 0, featureLevel: 3 });
    expect(d.do({ type: 'upgrade', level: 1 })).toMatchObject({ ok: true, featureLevel: 3 });
    expect(d.machine.digest()).not.toBe(before);
    d.restart();
    expect(d.machine.featureLevel).toBe(3);
  });

  it('is kept from an upgrade that this version does not support: the replica stops, and no such command is proposed', () => {
    const level = FEATURE_LEVEL + 1;
    const data = command({ type: 'upgrade', level });
    const newer = expect.objectContaining({ code: 'ERR_DATA_VERSION' }) as Error;
    expect(() => decodeCommand(data)).toThrow(newer);
    expect(() => start(new MemoryView()).apply(entry(1, 'command', data))).toThrow(newer);
    expect(faultOfCommand(data, 0)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });

  it('that is stored and not supported stops the replica', () => {
    const d = new Driver();
    d.do({ type: 'upgrade', level: 3 });
    d.machine.writeMeta();
    const meta = decodeMeta(d.view.get(metaKey())!);
    d.view.put(metaKey(), encodeMeta({ ...meta, featureLevel: FEATURE_LEVEL + 1 }));
    expect(() => start(d.view)).toThrow(expect.objectContaining({ code: 'ERR_DATA_VERSION' }));
  });
});
