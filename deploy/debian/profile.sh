# shellcheck shell=sh
# Kafka's command names. They come last, so that an installed Kafka keeps its own.
PATH=$PATH:/usr/lib/milena/bin
