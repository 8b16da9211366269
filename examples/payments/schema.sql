create table orders (id text primary key, total int not null, state text not null, payment text);
create table ledger (id serial primary key, "order" text not null references orders, amount int not null);
