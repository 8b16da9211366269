/** DHT: a look-up on the ring, step by step. */
import type { JSX } from 'preact';

import { address, open } from '../tab/address-bar.ts';
import { Loading, Problem } from '../parts/basics.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf } from '../state/address.ts';
import { counted, latency } from '../state/format.ts';

interface Peer {
  readonly id: string;
  readonly name: string;
  readonly position: string;
}

interface Step {
  readonly step: number;
  readonly peer: Peer;
  readonly outcome: string;
  readonly contacts: number;
  readonly fresh: number;
  readonly rttMs: number | null;
}

interface Lookup {
  readonly target: string;
  readonly outcome: string;
  readonly cost: { readonly requests: number; readonly elapsedMs: number };
  readonly closest: readonly Peer[];
  readonly steps?: readonly Step[];
}

export function DhtPage(): JSX.Element {
  const { find } = address.value.options;
  return (
    <>
      <h1>DHT</h1>
      <form
        class="filters"
        onSubmit={(event) => {
          event.preventDefault();
          const field = event.currentTarget.elements.namedItem('find') as HTMLInputElement;
          open(addressOf('dht', '', { find: field.value }));
        }}
      >
        <input
          key={find}
          type="search"
          name="find"
          aria-label="Key"
          placeholder="Key"
          defaultValue={find ?? ''}
          required
        />
        <button type="submit" class="button">
          Look up a key
        </button>
      </form>
      {find === undefined && <p class="soft">Shows the nodes closest to a key, and the requests that find them.</p>}
      {find !== undefined && <Result key={find} find={find} />}
    </>
  );
}

function Result({ find }: { readonly find: string }): JSX.Element {
  const { data, error } = useLoad<Lookup>(`/v1/dht/lookup/${encodeURIComponent(find)}?trace=true`, { version: 0 });
  if (error !== null) return <Problem error={error} />;
  if (data === null) return <Loading />;
  const { requests, elapsedMs } = data.cost;
  return (
    <div class="grid">
      <section class="card span-4">
        <header>
          <h2>Closest nodes</h2>
        </header>
        <Ring target={data.target} peers={data.closest} />
      </section>
      <section class="card span-8">
        <header>
          <h2>
            {counted(requests, 'request')}, {latency(elapsedMs)}
          </h2>
        </header>
        {requests === 0 ? (
          <p class="soft">This node knows no other node.</p>
        ) : (
          <table>
            <thead>
              <tr>
                <th scope="col">Round</th>
                <th scope="col">Node</th>
                <th scope="col">Result</th>
                <th scope="col" class="num">
                  Round trip
                </th>
              </tr>
            </thead>
            <tbody>
              {(data.steps ?? []).map(({ step, peer, outcome, contacts, fresh, rttMs }) => (
                <tr key={`${step} ${peer.id}`}>
                  <td>{step}</td>
                  <td>{peer.name}</td>
                  <td class="soft">
                    {outcome === 'answered' ? `${counted(contacts, 'node')}, ${fresh} new` : outcome}
                  </td>
                  <td class="num soft">{rttMs === null ? '' : latency(rttMs)}</td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
      </section>
    </div>
  );
}

interface RingProps {
  readonly target: string;
  readonly peers: readonly Peer[];
}

const CENTER = 110;
const RADIUS = 74;

function Ring({ target, peers }: RingProps): JSX.Element {
  const at = (position: string, radius: number): { x: number; y: number } => {
    // Positions are 256 bits; 32 of them are enough for a drawing.
    const angle = (Number.parseInt(position.slice(0, 8), 16) / 2 ** 32) * 2 * Math.PI;
    return { x: CENTER + radius * Math.sin(angle), y: CENTER - radius * Math.cos(angle) };
  };
  const key = at(target, RADIUS);
  return (
    <svg
      class="ring"
      viewBox="0 0 220 220"
      role="img"
      aria-label={`Closest first: ${peers.map(({ name }) => name).join(', ')}`}
    >
      <circle class="circle" cx={CENTER} cy={CENTER} r={RADIUS} />
      {peers.map(({ id, name, position }) => {
        const dot = at(position, RADIUS);
        const label = at(position, RADIUS + 20);
        return (
          <g key={id}>
            <line x1={key.x} y1={key.y} x2={dot.x} y2={dot.y} />
            <circle class="peer" cx={dot.x} cy={dot.y} r="5" />
            <text x={label.x} y={label.y + 4}>
              {name}
            </text>
          </g>
        );
      })}
      <circle class="target" cx={key.x} cy={key.y} r="6" />
    </svg>
  );
}
