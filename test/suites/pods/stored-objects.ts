/** Compares manifests with the objects that the API server makes of them. */
import assert from 'node:assert/strict';
import { parseAllDocuments } from 'yaml';

import type { Namespace } from './namespace.ts';

/**
 * Fields that Kubernetes replaces as a whole. A default that the server adds inside such a field
 * looks like a change to Argo CD, whereas other added fields belong to the server.
 */
const ATOMIC = /\.(?:volumeClaimTemplates|fieldRef|ingress|selector|envFrom|tolerations|affinity)$/u;

function assertContains(stored: unknown, rendered: unknown, place: string): void {
  if (typeof rendered !== 'object' || rendered === null || ATOMIC.test(place)) {
    assert.deepEqual({ [place]: stored ?? null }, { [place]: rendered });
    return;
  }
  if (Array.isArray(rendered)) assert.equal((stored as unknown[] | undefined)?.length, rendered.length, place);
  for (const [key, value] of Object.entries(rendered)) {
    assertContains((stored as Record<string, unknown> | undefined)?.[key], value, `${place}.${key}`);
  }
}

/** `command`: the arguments with which kubectl prints the server's version of an object. */
export async function assertStoredAsRendered(
  namespace: Namespace,
  manifest: string,
  command: readonly string[],
): Promise<void> {
  // Kubernetes reads YAML 1.1, in which 0440 is octal.
  for (const document of parseAllDocuments(manifest, { version: '1.1' })) {
    const rendered = document.toJS() as { kind: string };
    const printed = await namespace.kubectlOn(JSON.stringify(rendered), ...command, '--output=json');
    // Older servers print `creationTimestamp: null`.
    const stored = JSON.parse(printed, (_, value: unknown) => value ?? undefined) as { items?: unknown[] };
    // `kubectl get` wraps the object in a list.
    assertContains(stored.items?.[0] ?? stored, rendered, rendered.kind);
  }
}
