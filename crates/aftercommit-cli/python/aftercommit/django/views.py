"""Mounts the handlers in the web application."""

from django.contrib.auth.decorators import login_not_required
from django.db import transaction
from django.http import HttpRequest, HttpResponse
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST

from . import configured


@csrf_exempt
@login_not_required
@transaction.non_atomic_requests(using=configured()[1])
@require_POST
def receive(request: HttpRequest) -> HttpResponse:
    """The view for the URL of `worker --url`. The request's signature authenticates it."""
    bus, _ = configured()
    status, text = bus.receive(request.headers, request.body)
    return HttpResponse(text, status=status, content_type="text/plain; charset=utf-8")
