/** Steps of the operations run, in their order. */
import { enforce, observe, revoke } from './access-steps.ts';
import { replace, restore, snapshot } from './backup-steps.ts';
import { certificate, httpToken, secret } from './credential-steps.ts';
import { downgrade, finish, upgrade, upgradeAgain } from './upgrade-steps.ts';
import type { Step } from './week.ts';

export const STEPS: readonly Step[] = [
  upgrade,
  snapshot,
  downgrade,
  upgradeAgain,
  finish,
  httpToken,
  certificate,
  observe,
  enforce,
  revoke,
  // Last of these, because access tokens end with the secret that they were made with.
  secret,
  replace,
  restore,
];

/** The named steps with all that they need; all steps if none is named. */
export function chooseSteps(names: readonly string[]): Step[] {
  if (names.length === 0) return [...STEPS];
  const chosen = new Set<string>();
  const add = (name: string): void => {
    const step = STEPS.find((one) => one.name === name);
    if (step === undefined) {
      throw new RangeError(`--step: "${name}" is none of ${STEPS.map((one) => one.name).join(', ')}`);
    }
    chosen.add(name);
    for (const needed of step.needs) add(needed);
  };
  for (const name of names) add(name);
  // Later steps need nodes of this version, at its feature level.
  const isAnyAfter = (step: Step): boolean => STEPS.slice(STEPS.indexOf(step) + 1).some(({ name }) => chosen.has(name));
  if (chosen.has(downgrade.name) && isAnyAfter(upgradeAgain)) add(upgradeAgain.name);
  if (chosen.has(upgrade.name) && isAnyAfter(finish)) add(finish.name);
  return STEPS.filter(({ name }) => chosen.has(name));
}
