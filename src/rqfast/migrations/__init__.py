"""Upgrades the tables of earlier releases, and takes over those of harel."""
