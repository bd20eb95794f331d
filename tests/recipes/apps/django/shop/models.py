from django.db import models


class Counter(models.Model):
    n = models.IntegerField()

    class Meta:
        db_table = "counter"
