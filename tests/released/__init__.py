"""The builds and platforms of a release."""
