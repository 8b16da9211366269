/** Stand-ins for the bank and for the back office, which knows the earnings, mails and pages. */

export interface Booking {
  readonly cents: number;
  readonly customer?: string;
  readonly seller?: string;
  readonly night?: string;
}

/** Bank books a request at once, and responds after its latency. It enforces no limit, but counts. */
export class Bank {
  readonly charges: Booking[] = [];
  readonly transfers: Booking[] = [];
  /** Customers whose cards are declined, and sellers whose accounts are closed. */
  readonly refused = new Set<string>();
  /** Times at which requests have arrived, by the clock of the bank. */
  readonly arrivals: number[] = [];
  mostOpenTransfers = 0;
  latencyMs = 250;

  readonly #statusByKey = new Map<string, number>();
  readonly #openTransfers = new Set<Request>();
  readonly #clock: { now(): number; sleep(ms: number): Promise<unknown> };

  constructor(clock: { now(): number; sleep(ms: number): Promise<unknown> }) {
    this.#clock = clock;
  }

  /** The most requests that have arrived within one second. */
  get highestRate(): number {
    let first = 0;
    return this.arrivals.reduce((most, time, last) => {
      while (time - this.arrivals[first]! >= 1000) first++;
      return Math.max(most, last - first + 1);
    }, 0);
  }

  readonly handle = async (request: Request): Promise<Response> => {
    this.arrivals.push(this.#clock.now());
    const isTransfer = request.url.endsWith('/transfers');
    const end = (): void => void this.#openTransfers.delete(request);
    if (isTransfer) this.mostOpenTransfers = Math.max(this.mostOpenTransfers, this.#openTransfers.add(request).size);
    request.signal.addEventListener('abort', end);

    const booking = (await request.json()) as Booking;
    // A request without a key is booked each time.
    const key = request.headers.get('idempotency-key') ?? crypto.randomUUID();
    const status = this.#statusByKey.getOrInsertComputed(key, () => {
      if (this.refused.has(booking.customer ?? booking.seller!)) return 402;
      (isTransfer ? this.transfers : this.charges).push(booking);
      return 201;
    });
    await this.#clock.sleep(this.latencyMs);
    end();
    return Response.json(status === 201 ? {} : { error: 'the account is closed or empty' }, { status });
  };
}

export class Office {
  /** The same for each night. One seller in a hundred is urgent, up to the end of the list. */
  readonly earnings: readonly { seller: string; cents: number; isUrgent: boolean }[];
  /** By idempotency key. */
  readonly reminders = new Map<string | null, { customer: string }>();
  readonly alerts = new Map<string | null, { flow: string; id: string; state: string; reason: string }>();

  constructor(sellers: number) {
    this.earnings = Array.from({ length: sellers }, (_, i) => ({
      seller: `seller-${i + 1}`,
      cents: 1000 + i,
      isUrgent: (i + 1) % 100 === 0,
    }));
  }

  readonly handle = async (request: Request): Promise<Response> => {
    if (request.method === 'GET') return Response.json(this.earnings);
    const inbox = request.url.endsWith('/alerts') ? this.alerts : this.reminders;
    inbox.set(request.headers.get('idempotency-key'), (await request.json()) as never);
    return Response.json({});
  };
}
