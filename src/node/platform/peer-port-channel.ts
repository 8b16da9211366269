/**
 * Tells `kvorum start` that its node has opened the peer port. The node has accepted its options,
 * its data directory and its other ports by then. `startNode()` resolves later, because it may wait
 * for other members.
 */
import { channel, type Channel } from 'node:diagnostics_channel';

export const PEER_PORT_OPENED: Channel = channel('kvorum:peer-port-opened');
