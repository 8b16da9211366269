/** MessageSender sends the messages of a Raft core, and notes the peers that miss one. */
import { invariant } from '../../errors.ts';
import type { Message, NodeId } from '../../raft/types.ts';
import type { ReplicaOptions } from './replica-options.ts';
import { MessageEncoder } from './wire.ts';

type MessageSenderOptions = Pick<ReplicaOptions, 'clusterId' | 'heartbeatSent' | 'send'>;

export class MessageSender {
  /** Peers to which an Append could not be sent. The replica tells its core, and clears the set. */
  readonly unreachable = new Set<NodeId>();
  readonly #options: MessageSenderOptions;
  readonly #encoder: MessageEncoder;

  constructor(options: MessageSenderOptions) {
    this.#options = options;
    this.#encoder = new MessageEncoder(options.clusterId);
  }

  sendAll(messages: readonly Message[]): void {
    for (const message of messages) {
      invariant(message.type !== 'InstallSnapshot', 'a snapshot travels in chunks, not as a message');
      const sent = this.#options.send(message.to, 'raft', this.#encoder.encode(message));
      if (!sent && message.type === 'Append') this.unreachable.add(message.to);
      if (message.type === 'Heartbeat') this.#options.heartbeatSent?.(message.to, message.round);
    }
  }
}
