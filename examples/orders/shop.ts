/**
 * The rules of a shop. Each change is one transaction, so any instance can make it, and a request
 * that is sent twice takes effect once.
 */
// Your project imports 'kvorum/client' and 'kvorum/kit'.
import type { KeyTransaction } from '../../src/client/index.ts';
import type { Service } from '../../src/kit/index.ts';

export interface Order {
  readonly customer: string;
  readonly item: string;
  readonly cents: number;
  readonly state: 'open' | 'paid' | 'expired';
}

export const PRICE_CENTS = 500;
const MAX_OPEN_ORDERS = 3;

/**
 * The result of a request that the shop refuses. It is returned before any write, and not thrown,
 * because `once` records only results. Otherwise a repetition of a refused request could succeed.
 */
interface Refusal {
  readonly refused: string;
}

const amountAt = async (tx: KeyTransaction, key: string): Promise<number> => (await tx.get<number>(key)) ?? 0;

/** Ends an open order, and removes it from the index. */
function close(tx: KeyTransaction, id: string, order: Order, state: 'paid' | 'expired'): void {
  tx.put(`orders/${id}`, { ...order, state });
  tx.delete(`open-orders/${order.customer}/${id}`);
}

/** Declares the flow of the shop. Call it before `service.start`. */
export function openShop(service: Service, payWithinMs: number) {
  const expireUnpaid = service.flow('expire-unpaid', async (run, id: string) => {
    await run.sleep(new Date(run.acceptedAt + payWithinMs), { name: 'time to pay' });
    const expire = async (tx: KeyTransaction): Promise<void> => {
      const order = await tx.get<Order>(`orders/${id}`);
      if (order?.state !== 'open') return;
      close(tx, id, order, 'expired');
      await tx.add(`stock/${order.item}`, 1);
    };
    await run.step('expire', ({ key }) => service.transact(expire, { once: key }), { attempts: Infinity });
  });

  return {
    restock: (request: string, item: string, pieces: number) =>
      service.transact(
        async (tx) => {
          await tx.add(`stock/${item}`, pieces);
          return { stock: await amountAt(tx, `stock/${item}`) };
        },
        { once: `restock/${request}` },
      ),

    /** Reserves one piece. The order, its index entry and its expiry are committed together. */
    order: (request: string, customer: string, item: string) =>
      service.transact(
        async (tx): Promise<{ id: string } | Refusal> => {
          const open = await tx.list({ prefix: `open-orders/${customer}/` });
          if (open.length >= MAX_OPEN_ORDERS) return { refused: 'pay your open orders first' };
          if (!(await tx.add(`stock/${item}`, -1, { min: 0 }))) return { refused: 'sold out' };
          const id = crypto.randomUUID();
          tx.put(`orders/${id}`, { customer, item, cents: PRICE_CENTS, state: 'open' } satisfies Order);
          tx.put(`open-orders/${customer}/${id}`, true);
          tx.start(expireUnpaid, id, id);
          return { id };
        },
        { once: `order/${customer}/${request}` },
      ),

    /**
     * Books a payment. Money that pays no open order goes to the customer's wallet. A provider may
     * repeat its webhook for days, longer than `once` remembers, so each payment is stored.
     */
    pay: (payment: string, id: string, cents: number) =>
      service.transact(async (tx): Promise<{ booked: true } | Refusal> => {
        const [known, order] = await Promise.all([tx.get(`payments/${payment}`), tx.get<Order>(`orders/${id}`)]);
        if (known !== null) return { booked: true };
        if (order === null) return { refused: `there is no order ${id}` };
        tx.put(`payments/${payment}`, { order: id, cents });
        const charged = order.state === 'open' && cents >= order.cents ? order.cents : 0;
        if (charged > 0) {
          close(tx, id, order, 'paid');
          await tx.add('revenue', charged);
        }
        if (cents > charged) await tx.add(`wallets/${order.customer}`, cents - charged);
        return { booked: true };
      }),

    transfer: (request: string, from: string, to: string, cents: number) =>
      service.transact(
        async (tx): Promise<{ left: number } | Refusal> => {
          if (!(await tx.add(`wallets/${from}`, -cents, { min: 0 }))) return { refused: 'not enough money' };
          const left = await amountAt(tx, `wallets/${from}`);
          await tx.add(`wallets/${to}`, cents);
          return { left };
        },
        { once: `transfer/${from}/${request}` },
      ),

    find: (id: string) => service.transact((tx) => tx.get<Order>(`orders/${id}`)),
  };
}
