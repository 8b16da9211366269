/** The address of the view, as a signal. */
import { signal } from '@preact/signals';

import { parseAddress } from '../state/address.ts';
import type { Address } from '../state/address.ts';

export const address = signal<Address>(parseAddress(location.hash));

addEventListener('hashchange', () => {
  address.value = parseAddress(location.hash);
});

/** Opens an address. `replace`: without a step for the back button. */
export function open(to: string, replace = false): void {
  if (!replace) {
    location.hash = to;
    return;
  }
  history.replaceState(null, '', to);
  address.value = parseAddress(location.hash);
}
