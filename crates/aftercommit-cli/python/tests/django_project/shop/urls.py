from aftercommit.django.views import receive
from django.urls import path

urlpatterns = [path("aftercommit", receive)]
