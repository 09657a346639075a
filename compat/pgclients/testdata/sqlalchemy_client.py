"""Prints what SQLAlchemy reflects and selects in the database whose URL is the argument."""

import sys

import sqlalchemy as sa


def main(url: str) -> None:
    engine = sa.create_engine(url.replace("postgres://", "postgresql+psycopg://"))
    inspector = sa.inspect(engine)
    print(inspector.default_schema_name, inspector.get_schema_names())
    print(inspector.get_view_names(), inspector.get_materialized_view_names(), inspector.get_sequence_names())
    print(inspector.has_table("customers"), inspector.has_table("missing"))
    for name in sorted(inspector.get_table_names()):
        print(name, inspector.get_pk_constraint(name), inspector.get_table_comment(name))
        print(inspector.get_indexes(name), inspector.get_foreign_keys(name))
        print(inspector.get_unique_constraints(name), inspector.get_check_constraints(name))
        for column in inspector.get_columns(name):
            print(column)

    metadata = sa.MetaData()
    metadata.reflect(engine, schema="public")
    customers = metadata.tables["public.customers"]
    lines = metadata.tables["public.OrderLines"]
    queries = [
        sa.select(customers).where(customers.c.id.in_([1, 2])).order_by(customers.c.id),
        sa.select(customers.c.name).where(customers.c.name.like("Z%"), customers.c.active.is_(False)).limit(1),
        sa.select(lines.c.item, sa.func.sum(lines.c.Price))
        .where(lines.c.order >= 10)
        .group_by(lines.c.item)
        .order_by(lines.c.item),
    ]
    with engine.connect() as conn:
        for query in queries:
            print(conn.execute(query).all())


if __name__ == "__main__":
    main(sys.argv[1])
