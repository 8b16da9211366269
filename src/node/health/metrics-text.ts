/** Metrics of a node, parsed from the text format of Prometheus. `Name`: those that may be read. */
export class Metrics<Name extends string = string> {
  readonly #samples: readonly { readonly name: string; readonly labels: string; readonly value: number }[];

  constructor(text: string) {
    this.#samples = [...text.matchAll(/^(\w+)(\{[^\n]*\})? (\S+)$/gm)].map(([, name = '', labels = '', value]) => ({
      name,
      labels,
      value: Number(value),
    }));
  }

  /**
   * Returns the largest value of a metric over all its labels, and null if there is none. `label`,
   * such as `protocol="http"`: only of the samples with this label.
   */
  max(name: Name, label = ''): number | null {
    const values = this.all(name, label);
    return values.length === 0 ? null : Math.max(...values);
  }

  /** Returns the labels of each sample of a metric. */
  labels(name: Name): readonly Readonly<Record<string, string>>[] {
    return this.#samples.filter((sample) => sample.name === name).map(({ labels }) => labelsOf(labels));
  }

  /** Returns the values of a metric in the order of the text. */
  all(name: Name, label = ''): readonly number[] {
    return this.#samples
      .filter((sample) => sample.name === name && sample.labels.includes(label))
      .map(({ value }) => value);
  }
}

function labelsOf(text: string): Record<string, string> {
  const pairs = Array.from(text.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g), ([, name = '', value = '']) => [
    name,
    value.replaceAll(/\\(.)/g, (_, escaped: string) => (escaped === 'n' ? '\n' : escaped)),
  ]);
  return Object.fromEntries(pairs) as Record<string, string>;
}
