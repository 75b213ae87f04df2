from aftercommit import Bus
from aftercommit.django import Django
from pydantic import BaseModel

bus = Bus(Django())


@bus.event("orders", "order.placed", key="order_id")
class OrderPlaced(BaseModel):
    order_id: int
