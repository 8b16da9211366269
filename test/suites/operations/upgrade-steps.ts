/** Steps of a rolling upgrade from the last release, there and back. */
import type { Step, Week } from './week.ts';

export const upgrade: Step = {
  name: 'upgrade',
  about: 'each node is restarted with this version',
  needs: [],
  run: toThisVersion,
};

export const downgrade: Step = {
  name: 'downgrade',
  about: 'each node goes back to the last release',
  needs: ['upgrade'],
  run: async ({ site, released }) => {
    for (const machine of site.machines) {
      await machine.stop();
      await machine.start(released);
    }
  },
};

export const upgradeAgain: Step = {
  name: 'upgrade-again',
  about: 'each node is restarted with this version once more',
  needs: ['downgrade'],
  run: toThisVersion,
};

export const finish: Step = {
  name: 'finish',
  about: '`kvorum upgrade --finish`',
  needs: ['upgrade'],
  run: async ({ site }) => {
    const { changed } = JSON.parse(await site.command('upgrade', '--finish', '-o', 'json')) as { changed: boolean };
    if (!changed) throw new Error('the feature level did not change');
  },
};

async function toThisVersion({ site }: Week): Promise<void> {
  for (const [index, machine] of site.machines.entries()) {
    await machine.stop();
    await machine.start();
    const next = site.machines[index + 1];
    const expected = next === undefined ? 'next: `kvorum upgrade --finish`' : `next: upgrade ${next.name}`;
    const progress = await site.command('upgrade');
    if (!progress.includes(expected)) throw new Error(`"${expected}" is missing in\n${progress}`);
  }
}
