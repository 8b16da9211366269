/** TicketLine orders the tickets of a lane: by priority, and those of one priority by arrival. */
import { bisect } from '../../../base/bisect.ts';

export interface LinkedTicket<Self> {
  /** Higher comes first. */
  readonly priority: number;
  next: Self | null;
}

export class TicketLine<Ticket extends LinkedTicket<Ticket>> {
  size = 0;
  /** One list for each priority that has tickets, the highest last. */
  readonly #lists: { first: Ticket; last: Ticket }[] = [];

  get first(): Ticket | undefined {
    return this.#lists.at(-1)?.first;
  }

  add(ticket: Ticket): void {
    const lists = this.#lists;
    const index = bisect(0, lists.length, (at) => lists[at]!.first.priority < ticket.priority);
    const list = lists[index];
    if (list?.first.priority === ticket.priority) list.last = list.last.next = ticket;
    else lists.splice(index, 0, { first: ticket, last: ticket });
    this.size++;
  }

  removeFirst(): void {
    const list = this.#lists.at(-1)!;
    if (list.first.next === null) this.#lists.pop();
    else list.first = list.first.next;
    this.size--;
  }
}
