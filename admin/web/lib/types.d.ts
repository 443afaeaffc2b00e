// The global types of the dashboard. Those of the API come from the OpenAPI document: see make check-dashboard.
import type { components, paths } from '../../../tools/dashboard/api.js';

type Operation<M extends Method, P extends keyof paths> = NonNullable<paths[P][Lowercase<M>]>;
type Content<T> = T extends { content: infer C } ? C[keyof C] : never;
type Query<T> = { [K in keyof T]?: T[K] | '' | null };
type Parts<O> = { signal?: AbortSignal; headers?: Record<string, string> }
  & (O extends { parameters: { path: infer P extends object } } ? { path: P } : { path?: never })
  & (O extends { parameters: { query?: infer Q } } ? { query?: Query<NonNullable<Q>> } : unknown)
  & (O extends { requestBody?: infer B } ? { body?: Content<NonNullable<B>> } : unknown);

declare global {
  type Schema<N extends keyof components['schemas']> = components['schemas'][N];
  type Method = 'GET' | 'POST' | 'PUT' | 'DELETE';
  type ApiPath<M extends Method> = { [P in keyof paths]: paths[P][Lowercase<M>] extends undefined ? never : P }[keyof paths];
  type ApiOptions<M extends Method, P extends keyof paths> = Parts<Operation<M, P>>;
  type ApiArguments<M extends Method, P extends keyof paths> =
    P extends `${string}{${string}` ? [options: ApiOptions<M, P>] : [options?: ApiOptions<M, P>];
  /** The response of an operation, or one event of a stream. */
  type ApiResult<M extends Method, P extends keyof paths> = Operation<M, P> extends { responses: { 200: infer R } } ? Content<R> : null;

  type Role = 'viewer' | 'operator' | 'admin';
  type Level = 'ok' | 'warning' | 'critical' | 'notice' | 'off';
  type Child = Node | string | number | false | null | undefined | readonly Child[];
  type Attributes = { [E in keyof HTMLElementEventMap as `on${E}`]?: ((event: HTMLElementEventMap[E]) => void) | false | null }
    & { [name: string]: string | number | boolean | null | undefined | ((event: never) => void) };

  type Tab = 'overview' | 'devices' | 'topics' | 'alarms' | 'data' | 'admin' | 'cluster';

  /** What a directory's pages.js exports. */
  interface Section {
    pages: PageEntry[];
  }

  interface PageEntry {
    tab: Tab;
    /** The address after "#/". A segment such as {client} is a parameter. */
    path: string;
    title: string;
    /** The path of the page that the navigation shows instead of this one. */
    parent?: string;
    role?: Role;
    /** Whether a tenant has the page too, or is the only one to have it. Otherwise only the park has it. */
    tenants?: 'too' | 'only';
    load(): Promise<{ show(box: HTMLElement, page: Page): unknown }>;
  }

  /** One visit to a page. */
  interface Page {
    params: Record<string, string>;
    query: URLSearchParams;
    /** Aborted when the user leaves the page. */
    signal: AbortSignal;
    /** Changes the address without loading the page again. An empty value removes its parameter. */
    setQuery(values: Record<string, string | null | undefined>): void;
    setTitle(title: string): void;
  }

  type Cell = string | number | boolean | Date | null | undefined;

  interface Column<R> {
    name: string;
    /** The value for export, for sorting and searching in the browser, and for the default cell. */
    value?: (row: R) => Cell;
    cell?: (row: R) => Child;
    num?: boolean;
    class?: string;
    /** Where a collapsed row shows this column on a phone. */
    phone?: 'beside' | 'beneath';
    /** The server's name for the order of this column. */
    sort?: string;
    /** That order has the highest value first. */
    descending?: boolean;
    only?: 'csv' | 'screen';
  }

  interface ListQuery {
    q: string;
    cursor: string;
    limit: number;
    sort: string;
    reverse: boolean;
    filters: Record<string, string>;
    /** The rows go into a file, not onto the screen. */
    exporting: boolean;
  }

  interface ListFilter {
    name: string;
    label: string;
    /** Values and their labels. Without options, the filter is a text field. */
    options?: readonly (readonly string[])[];
    /** Loads the values that a text field offers. */
    suggestions?: () => Promise<string[]>;
  }

  interface ListOptions<R, A> {
    label: string;
    columns: Column<R>[];
    load(query: ListQuery, signal: AbortSignal): Promise<A & { items: R[] | null; next?: string; total?: number }>;
    /** The title and the explanation of an empty list. */
    empty: readonly (string | undefined)[];
    /** The name of the CSV file, without its extension. Without it, the list has no export. */
    file?: string;
    /** The placeholder of the search field. Without it, the list has no search. */
    search?: string;
    filters?: ListFilter[];
    total?: (n: number) => string;
    /** Milliseconds between reloads. */
    every?: number;
    actions?: Child;
    row?: (row: R) => Attributes;
    onPage?: (answer: A) => void;
    /** load returns the whole list, which the browser searches, sorts and pages. */
    local?: boolean;
    /** Precedes the list's parameters in the address, where a page has several lists. */
    prefix?: string;
    /** Lets the user select rows and act on all of them. Without any action, the list has no checkboxes. */
    bulk?: BulkOptions<R>;
  }

  /**
   * The selection survives reloads, sorting and paging. A new search or filter clears it.
   *
   *     bulk: { key: ban => ban.id, actions: [may('operator') && {
   *       label: t('Lift'), danger: true,
   *       title: n => tn(n, 'Lift {n} ban?', 'Lift {n} bans?'),
   *       done: n => tn(n, 'Lifted {n} ban.', 'Lifted {n} bans.'),
   *       prepare: () => ({ each: ban => lift(ban) }),
   *     }] }
   */
  interface BulkOptions<R> {
    /** Identifies a row across reloads. */
    key: (row: R) => string;
    /** Names a row for the user. The default is its key. */
    name?: (row: R) => string;
    /** Rows for which this returns false have no checkbox. */
    selectable?: (row: R) => boolean;
    /** Offers to select the matching rows of all pages, which loads them. */
    all?: boolean;
    actions: readonly (BulkAction<R> | false)[];
  }

  interface BulkAction<R> {
    label: string;
    danger?: boolean;
    /** The question of the confirmation, which must name the number of rows. */
    title: (n: number) => string;
    /** The explanation and the form fields of the confirmation. */
    content?: (rows: R[]) => Child | Promise<Child>;
    /** The label of the confirming button, if it differs from label. */
    confirm?: string;
    /** Called once after the confirmation, with its fields. If it throws, the dialog shows the error and stays open. */
    prepare: (data: FormData, rows: R[]) => BulkJob<R> | Promise<BulkJob<R>>;
    /** The message after every row has succeeded. */
    done: (n: number) => string;
  }

  interface BulkJob<R> {
    /**
     * Acts on one row, and must throw unless that succeeded. A few rows run at the same time. If it returns
     * the API's answer, the warnings and not_applied of all rows are reported together.
     */
    each: (row: R) => Promise<unknown>;
    /** Called at the end, also after failures or a stop. What it returns is shown with the result. */
    finish?: (done: R[]) => Child | void | Promise<Child | void>;
  }

  interface PlotPoint {
    /** Milliseconds since the epoch. */
    t: number;
    /** One value for each series; null where it is unknown. */
    v: (number | null | undefined)[];
    /** No line leads to this point. */
    apart?: boolean;
  }
}
