from django.db import models


class Parcel(models.Model):
    order_id = models.IntegerField(unique=True)
