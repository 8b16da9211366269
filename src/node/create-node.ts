/** Opens a node with a replica, or an agent, for `startNode`. */
import { Agent } from './agent/agent.ts';
import { Node } from './node.ts';
import type { NodePlatform } from './joined-node.ts';
import type { NodeOptions } from '../api/kvorum-node.ts';

/** Opens the disk. `join` comes next. Rejects as `Node.open`. */
export function openNode(options: NodeOptions, given: NodePlatform): Promise<Node | Agent> {
  const platform = options.logger === undefined ? given : { ...given, warn: undefined };
  return options.role === 'agent' && options.join !== undefined
    ? Agent.open(options, platform)
    : Node.open(options, platform);
}
