/** Makes text of others safe to read: nothing in it is invisible or reorders the page. */
import type { Waiter } from './types.ts';

/** Characters without a shape of their own: two different names could look the same. */
const HIDDEN = /[\p{Cc}\p{Default_Ignorable_Code_Point}\p{Zl}\p{Zp}\ufff9-\ufffb]/gu;
/** Characters that move the text after them, and control characters other than layout. */
const MOVING = /[^\P{Cc}\n\t]|\p{Bidi_Control}/gu;

/** Shows each hidden character as its code, such as `⟨0A⟩` or `⟨202E⟩`. */
export function visibleName(text: string): string {
  return text.replace(HIDDEN, codeOf);
}

/** Shows control characters and marks that reorder, but keeps line breaks and tabs. */
export function visibleText(text: string): string {
  return exactText(text.replaceAll('\r\n', '\n'));
}

/** Like `visibleText`, but shows line ends other than LF. */
export function exactText(text: string): string {
  return text.replace(MOVING, codeOf);
}

function codeOf(character: string): string {
  const code = character.codePointAt(0)!.toString(16).toUpperCase();
  return `\u27e8${code.padStart(code.length < 3 ? 2 : 4, '0')}\u27e9`;
}

/** True if the owner is an instance of a shard space, whose shards end with the lease. */
export function ownsShards(owner: unknown): boolean {
  return typeof owner === 'object' && owner !== null && 'shardSpace' in owner;
}

/** One line for a JSON value that describes the owner of a lease or lock. */
export function ownerText(owner: unknown): string {
  if (owner === null || owner === undefined) return '';
  if (typeof owner === 'string') return visibleName(owner);
  if (typeof owner === 'object') {
    const { service, shardSpace, instance, name, host, pid } = owner as Readonly<Record<string, unknown>>;
    const group = service ?? shardSpace;
    if (typeof group === 'string' && typeof instance === 'string') return visibleName(`${group}/${instance}`);
    const label = typeof name === 'string' ? name : typeof host === 'string' ? host : null;
    if (label !== null) return visibleName(typeof pid === 'number' ? `${label} (${pid})` : label);
  }
  return visibleName(JSON.stringify(owner));
}

/** Names the holder of a lease or lock by its principal and its owner, or else by its lease. */
export function holderText({ lease, principal, owner }: Pick<Waiter, 'lease' | 'principal' | 'owner'>): string {
  return [principal ?? '', ownerText(owner)].filter((part) => part !== '').join(' · ') || `Lease ${lease}`;
}
