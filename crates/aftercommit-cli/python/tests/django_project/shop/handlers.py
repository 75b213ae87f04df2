from contextlib import suppress

from django.db import IntegrityError

from .events import OrderPlaced, bus
from .models import Parcel


@bus.handler("shipping")
def ship(order: OrderPlaced):
    with suppress(IntegrityError):
        Parcel.objects.create(order_id=order.order_id)
