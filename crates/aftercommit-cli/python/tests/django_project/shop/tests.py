import os
from unittest.mock import patch

from aftercommit import TransactionError
from aftercommit.testing import Harness
from django.db import transaction
from django.test import Client, TestCase, TransactionTestCase

from .events import OrderPlaced, bus
from .models import Parcel

ORDER = OrderPlaced(order_id=7)


class RolledBack(TestCase):
    def test_handler_is_discovered_and_a_caught_error_is_no_success(self):
        Harness(bus).deliver(ORDER, times=2)
        self.assertEqual(Parcel.objects.count(), 1)
        with self.assertRaises(TransactionError):
            Harness(bus).deliver(ORDER)

    def test_transaction_of_the_test_does_not_count(self):
        with self.assertRaises(TransactionError):
            bus.append(ORDER)

    @patch.dict(os.environ, AFTERCOMMIT_SECRET="whsec_c2VjcmV0")
    def test_view_needs_a_signature_but_no_token(self):
        response = Client(enforce_csrf_checks=True).post("/aftercommit", "[]", content_type="application/json")
        self.assertEqual(response.status_code, 401)


class Flushed(TransactionTestCase):
    def test_first(self):
        with transaction.atomic():
            bus.append(ORDER, id="order-7")
        self.assertEqual(Harness(bus).appended(), [ORDER])
        self.assertTrue(bus.once("stripe", "evt-1", lambda _: None))

    test_second = test_first
