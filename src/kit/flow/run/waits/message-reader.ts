/**
 * MessageReader keeps the messages of a run in memory up to date, and reads a backlog only once.
 * The watch of the timers names each new message, in the order of their commits. So the run gets
 * only these, unless the watch may have missed one. `continueAsNew` passes the backlog on.
 */
import { floorOf } from '../../../read-floor.ts';
import type { Journal } from '../../stored/journal.ts';
import type { LoadedRun } from '../journal/load-run.ts';
import type { Backlog, MessagesRead, OwnedRun, RunOwner, WakeUps } from '../run-types.ts';

/** Number of listed messages that cost as much as a request for one message. */
const MESSAGES_PER_REQUEST = 8;

export class MessageReader {
  readonly #owner: RunOwner;
  readonly #journal: Journal;
  readonly #wakeUps: WakeUps;
  #read: MessagesRead;

  constructor(owner: RunOwner, { journal, resident }: OwnedRun, { messagesRead }: LoadedRun) {
    this.#owner = owner;
    this.#journal = journal;
    this.#wakeUps = resident.wakeUps;
    this.#read = messagesRead;
  }

  /** A message has come since the messages were read. */
  get hasNews(): boolean {
    return this.#wakeUps.messageRevision > this.#read.revision;
  }

  /** Null if the next round has to read the messages, or if they are few. */
  get backlog(): Backlog | null {
    const { messages, createRevision, passesMessagesOn } = this.#journal;
    if (messages.length < MESSAGES_PER_REQUEST || !passesMessagesOn) return null;
    return { ...this.#read, createRevision, messages, announced: this.#wakeUps.announced };
  }

  /** Reads the messages whose timers have come. A local read has these, and may lack newer ones. */
  async readNews(): Promise<void> {
    const { scans, context, shard } = this.#owner;
    if (scans !== this.#read.scans) return await this.readAll();
    const { client } = context;
    const floor = floorOf(shard);
    const { announced, messageRevision } = this.#wakeUps;
    const ids = [...announced].flatMap(([id, at]) => (at > this.#read.revision ? id : []));
    if (ids.length * MESSAGES_PER_REQUEST >= this.#journal.messages.length) {
      const { revision } = await floor.read(client, (options) => this.#journal.readMessages(client, options));
      return this.#readUpTo({ revision, scans });
    }
    await this.#journal.addMessages(client, ids, floor.options(client));
    this.#readUpTo({ revision: messageRevision, scans });
  }

  /** Also reads the messages whose timers are still on their way. */
  async readAll(): Promise<void> {
    const { scans, context, shard } = this.#owner;
    const { revision } = await floorOf(shard).readLatest(() => this.#journal.readMessages(context.client));
    this.#readUpTo({ revision, scans });
  }

  #readUpTo(read: MessagesRead): void {
    const { announced } = this.#wakeUps;
    this.#read = read;
    for (const [id, revision] of announced) if (revision <= read.revision) announced.delete(id);
  }
}
