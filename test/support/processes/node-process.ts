/** Node processes of the tests. They run the command line that the tests share. */
import { NodeProcess as Process, type NodeSpec } from '../../../src/lab/processes/node-process.ts';
import { ENTRY } from '../cli.ts';

export { startArguments, type NodeSpec } from '../../../src/lab/processes/node-process.ts';
export { joinArguments } from './join-arguments.ts';

export class NodeProcess extends Process {
  constructor(spec: NodeSpec) {
    super({ ...spec, entry: spec.entry ?? ENTRY });
  }
}
