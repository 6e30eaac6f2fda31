"""Masking runs on the actors' thread, so a large configuration is masked only once."""

import json

from regnal.messages import masking


def test_recurring_large_texts_are_masked_once(monkeypatch):
    examined = []
    monkeypatch.setattr(masking, "may_have_secret", examined.append)
    mask = masking.SecretMask(b"key")
    forms = [json.dumps({f"key{n}": form for n in range(500)}) for form in range(8)]

    for _ in range(10):
        mask.mask_values(forms)

    assert len(examined) == len(forms)
