/** The address of the view, as a signal. */
import { signal } from '@preact/signals';

import { parseAddress } from '../state/address.ts';
import type { Address } from '../state/address.ts';

export const address = signal<Address>(parseAddress(location.hash));

/** True while the editor of the open key has text that is not saved. */
export const hasUnsavedEdit = signal(false);

/** Whether the address `to` may replace the view. Asks the user if an edit would be lost. */
function mayLeave(to: string): boolean {
  const [from, next] = [address.value, parseAddress(to)];
  const isSameKey = next.page === from.page && next.name === from.name && next.options['b64'] === from.options['b64'];
  return !hasUnsavedEdit.value || isSameKey || confirm('Discard your unsaved edit?');
}

addEventListener('hashchange', ({ oldURL }) => {
  if (mayLeave(location.hash)) address.value = parseAddress(location.hash);
  else history.pushState(null, '', oldURL);
});

addEventListener('beforeunload', (event) => {
  if (hasUnsavedEdit.value) event.preventDefault();
});

/** Opens an address. `replace`: without a step for the back button. */
export function open(to: string, replace = false): void {
  if (!replace) {
    location.hash = to;
    return;
  }
  if (mayLeave(to)) history.replaceState(null, '', to);
  // After a refusal too, so that a field shows the text of the address again.
  address.value = parseAddress(location.hash);
}
