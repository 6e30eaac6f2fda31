"""The model checker, which runs the production actors in a small cluster model and
explores every order of events.
"""
