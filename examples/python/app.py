"""Reserves stock for each order, announces that, and then creates the order's parcel."""

import sys

from aftercommit import Bus
from aftercommit.sqlalchemy import SQLAlchemy
from pydantic import BaseModel
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

engine = create_engine("sqlite:///shop.db")
bus = Bus(SQLAlchemy(engine))


@bus.event("orders", "order.placed", key="sku")
class OrderPlaced(BaseModel):
    order_id: int
    sku: str


@bus.event("stock", "stock.reserved", key="order_id")
class StockReserved(BaseModel):
    order_id: int


@bus.handler("inventory")
def reserve(order: OrderPlaced, db: Session) -> None:
    db.execute(text("INSERT INTO reservations (order_id, sku) VALUES (:order_id, :sku)"), order.model_dump())
    bus.append(StockReserved(order_id=order.order_id), db)


@bus.handler("shipping")
def ship(reserved: StockReserved, db: Session) -> None:
    db.execute(text("INSERT INTO parcels (order_id) VALUES (:order_id)"), reserved.model_dump())


if __name__ == "__main__":
    bus.migrate()
    with Session(engine) as db, db.begin():
        for table in ("orders", "reservations", "parcels"):
            db.execute(text(f"CREATE TABLE IF NOT EXISTS {table} (id integer PRIMARY KEY, order_id integer, sku text)"))
        for sku in ("apple", "pear", "apple"):
            order_id = db.scalar(text("INSERT INTO orders (sku) VALUES (:sku) RETURNING id"), {"sku": sku})
            bus.append(OrderPlaced(order_id=order_id, sku=sku), db)
    sys.exit(bus.run())
