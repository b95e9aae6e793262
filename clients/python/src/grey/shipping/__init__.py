"""Packs the things that calls need on a worker: functions, arguments, modules, packages and archives."""
