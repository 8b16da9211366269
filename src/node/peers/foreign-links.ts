/** Closes the links to other clusters, which a node has made before it belonged to one. */
import type { NodeId } from '../../raft/types.ts';
import type { Hello, Transport } from '../../transport/types.ts';

/**
 * Closes the connections that a node cannot use after it has joined. A join token only permits a
 * join request, so those connections are made again with the secret. Peers of another cluster,
 * which the node may have asked too, are dropped.
 */
export function keepLinksOf(transport: Transport, clusterId: string): void {
  for (const { id, hello } of Array.from(transport.peers())) {
    if (isOfOtherCluster(hello, clusterId)) dropForeignPeer(transport, id, hello, clusterId);
    else transport.hangUpTokenLinks(id);
  }
}

/** True for a peer of another cluster that was admitted before this node belonged to one. */
export function isOfOtherCluster({ clusterId: theirs }: Hello, clusterId: string | null): boolean {
  return clusterId !== null && theirs !== null && theirs !== clusterId;
}

export function dropForeignPeer(
  transport: Pick<Transport, 'drop'>,
  id: NodeId,
  { name, clusterId: theirs }: Hello,
  clusterId: string | null,
): void {
  transport.drop(
    id,
    'ERR_WRONG_CLUSTER',
    `${name} belongs to cluster ${theirs}, and this node to cluster ${clusterId}`,
  );
}
