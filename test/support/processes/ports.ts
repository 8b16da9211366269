/** Ports of the tests. A port belongs to its caller until this process ends. */
import { PortPool } from '../../../src/lab/processes/ports.ts';

export const PORTS = new PortPool();

/** Free ports of loopback that no other call returns, in this process or in another. */
export function freePorts(count: number): Promise<number[]> {
  return PORTS.take(count);
}
