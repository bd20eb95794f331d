import os
import sys
import time

import django
from django.apps import apps
from django.core.management import call_command
from django.db import connection, transaction

import workers

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.setup()
Counter = apps.get_model("shop", "Counter")


@transaction.atomic
def increment():
    counter = Counter.objects.get()
    time.sleep(0.002)
    counter.n += 1
    counter.save()


if sys.argv[1] == "migrate":  # those of auth rebuild tables
    call_command("makemigrations", "shop", verbosity=0)
    call_command("migrate", verbosity=0)
    print("Django", django.__version__)
else:
    Counter.objects.get()
    connection.close()
    workers.count(increment)
